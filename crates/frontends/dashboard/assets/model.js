// Joins objects and statuses into what the pages show. Pure functions.
//
// Only the cluster decides what is wrong: nothing here is "bad" unless one of its problems says so.

/**
 * @typedef {"bad" | "warn" | "busy" | "good"} Level
 * @typedef {{key: string, group: string, name: string, object: Api.Object | undefined, replicas: Api.ReplicaStatus[], wanted: number,
 *   ready: number, level: Level, image: string, generation: number, changed: number, rollout: Api.Rollout | null | undefined, nodes: string[],
 *   shown: Name, title: string, need?: Need, levels: Level[]}} Workload
 * @typedef {{group: string, name: string}} Name
 * @typedef {{key: string, level: Level, state: string, kind: string, group: string, name: string, title: string,
 *   text: string, help: string, since: string, replica?: string, replicas: string[], workloads: string[]}} Need
 * @typedef {{key: string, kind: string, name: string, depth: number, above: string[], view?: Api.GitopsView, object?: Api.GitopsObject}} Branch
 * @typedef {{generation: number, rollout?: Api.Rollout | null}} Change
 */

const ORDER = { bad: 0, warn: 1, busy: 2, good: 3 };

/** @param {Level[]} levels @returns {Level} */
export const worst = (levels) => levels.reduce((one, other) => (ORDER[other] < ORDER[one] ? other : one), "good");

/** Returns the worst problem of each replica or workload. @param {Need[]} needs worst first @param {"replicas" | "workloads"} of */
export const needsBy = (needs, of) => new Map([...needs].reverse().flatMap((need) => need[of].map((key) => /** @type {[string, Need]} */ ([key, need]))));

/** The level of a replica that no problem names. @type {Record<Api.Serving["state"], Level>} */
const SERVING_LEVELS = { yes: "good", finished: "good", stopped: "good", starting: "busy", retrying: "busy", impaired: "busy", failed: "busy", unknown: "busy" };

/** Returns the cluster's answer to whether a replica works now. @param {Api.ReplicaStatus} status */
const servingOf = (status) => status.servingState?.state ?? "unknown";

/** Returns the level of a replica's problem; without one, whether it works. @param {Api.ReplicaStatus} status @param {Map<string, Need>} byReplica @returns {Level} */
export const levelOf = (status, byReplica) => byReplica.get(`${status.key.group}/${fullName(status)}`)?.level ?? SERVING_LEVELS[servingOf(status)];

/** Returns the state to show. The state from a down node may be stale. @param {Api.ReplicaStatus} status */
export const stateOf = (status) => (status.nodeDown ? "node_down" : status.state);

/** Formats a state for display, with spaces. @param {string} state */
export const word = (state) => (state === "insync" ? "in sync" : String(state).replaceAll("_", " "));

/** Splits a message at pairs of backticks. The parts with odd indexes were between them. @param {string} message */
export const splitAtCode = (message) => message.split(/`([^`]*)`/);

/** Shortens `group-name-index` to `name-index`, for use where the group is known. @param {Api.ReplicaStatus} status */
export const shortName = (status) => `${status.key.name}-${status.key.index}`;

/** @param {Api.ReplicaStatus} status */
export const fullName = (status) => `${status.key.group}-${status.key.name}-${status.key.index}`;

/** Returns whether an object is a container of `docker run` or Compose. @param {Api.Object | undefined} object */
export const isDockerContainer = (object) => Boolean(object?.definition.meta.annotations?.["io.smr.docker.id"]);

/** Returns the service whose `pre_start` step an object is, if it is one. @param {Api.Object | undefined} object @returns {string | undefined} */
export const stepOf = (object) => object?.definition.meta.annotations?.["io.smr.step-of"];

/** Returns the Compose project that created a container, if any. @param {Api.Object | undefined} object @returns {string | undefined} */
export const composeProject = (object) => (isDockerContainer(object) ? object?.definition.spec.labels?.["com.docker.compose.project"] : undefined);

/**
 * Returns the group and name that users know a workload by. The key of a Docker container is a random id, so
 * it is shown with the container's name, in the group of its Compose project.
 * @param {Name} key @param {Api.Object | undefined} object @returns {Name}
 */
export function shownName({ group, name }, object) {
  /** @type {string} */
  const own = (isDockerContainer(object) && object?.definition.spec.engineName) || name;
  const project = composeProject(object);
  if (!project) return { group, name: own };
  return { group: project, name: (own.startsWith(`${project}-`) && own.slice(project.length + 1)) || own };
}

/** Returns whether the user can choose the number of replicas. A container's name allows only one. @param {Workload} work */
export function canScale({ object }) {
  const spec = object?.definition.spec;
  return Boolean(spec) && !isDockerContainer(object) && !spec.engineName && !spec.spread && spec.placement?.strategy !== "global";
}

/** Returns the reason for a replica's state. @param {Api.ReplicaStatus} status */
export function reasonOf(status) {
  const exit = status.exitCode !== undefined && status.state !== "running" ? `exited with code ${status.exitCode}` : "";
  return status.reason?.message || exit || (status.warnings ?? [])[0] || "";
}

/** @param {any} definition */
export function imageOf(definition) {
  const { image = "", tag = "" } = definition?.spec ?? {};
  return tag.startsWith("sha256:") ? `${image}@${tag.slice(0, 14)}` : `${image}:${tag || "latest"}`;
}

/**
 * Sorts `web10` after `web9`. (Creating a collator would take longer than building all rows.)
 * @param {string} one @param {string} other
 */
export function natural(one, other) {
  const isDigit = (/** @type {number} */ code) => code >= 48 && code <= 57;
  let at = 0;
  while (at < one.length && one.charCodeAt(at) === other.charCodeAt(at)) at++;
  // The difference may be inside a number.
  while (at > 0 && isDigit(one.charCodeAt(at - 1))) at--;
  const numbers = isDigit(one.charCodeAt(at)) && isDigit(other.charCodeAt(at)) ? parseInt(one.slice(at), 10) - parseInt(other.slice(at), 10) : 0;
  return numbers || (one < other ? -1 : Number(one > other));
}

/**
 * Joins objects with their replicas, sorted by group and name.
 * @param {Map<string, Api.Object>} objects @param {Map<string, Api.ReplicaStatus>} replicas @param {Map<string, Change>} rollouts
 * @param {Need[]} needs the cluster's problems, worst first
 * @returns {Workload[]}
 */
export function workloads(objects, replicas, rollouts, needs) {
  const [byReplica, byWorkload] = [needsBy(needs, "replicas"), needsBy(needs, "workloads")];
  /** @type {Map<string, Api.ReplicaStatus[]>} */
  const found = new Map([...objects.keys()].map((key) => [key, []]));
  for (const status of replicas.values()) {
    const key = `${status.key.group}/${status.key.name}`;
    if (!found.has(key)) found.set(key, []);
    found.get(key)?.push(status);
  }
  const all = [...found].map(([key, list]) => {
    const object = objects.get(key);
    const spec = object?.definition?.spec ?? {};
    const [group, name] = object ? [object.key.group, object.key.name] : [list[0].key.group, list[0].key.name];
    list.sort((one, other) => one.key.index - other.key.index);
    const each = spec.spread || spec.placement?.strategy === "global";
    const idle = list.filter((status) => servingOf(status) === "stopped").length;
    const wanted = !object ? 0 : Math.max(0, (each ? list.length : (spec.replicas ?? 1)) - idle);
    const levels = list.map((status) => levelOf(status, byReplica));
    const ready = list.filter((status) => ["yes", "finished"].includes(servingOf(status))).length;
    const rollout = rollouts.get(key)?.rollout;
    const need = byWorkload.get(key);
    const isChanging = ready < wanted || rollout?.state === "paused";
    const shown = shownName({ group, name }, object);
    return {
      key, group, name, object, replicas: list, wanted, ready, rollout, need, levels, shown,
      title: `${shown.group}/${shown.name}`,
      level: worst([...levels, need?.level ?? "good", isChanging ? "busy" : "good"]),
      image: object ? imageOf(object.definition) : (list[0]?.image ?? ""),
      generation: object?.generation ?? 0,
      // A replica without a generation has not started yet and will get the newest.
      changed: list.filter((status) => !status.generation || status.generation >= (object?.generation ?? 0)).length,
      nodes: [...new Set(list.map((status) => status.node).filter(Boolean))].sort(natural),
    };
  });
  return all.sort((one, other) => natural(one.shown.group, other.shown.group) || natural(one.shown.name, other.shown.name));
}

/**
 * Returns the list with unchanged workloads replaced by their previous instances.
 * @param {Workload[]} before @param {Workload[]} all
 */
export function reuse(before, all) {
  const old = new Map(before.map((work) => [work.key, work]));
  return all.map((work) => {
    const was = old.get(work.key);
    const same = was && was.object === work.object && was.rollout === work.rollout && was.level === work.level && String(was.levels) === String(work.levels) &&
      was.need?.state === work.need?.state && was.need?.text === work.need?.text &&
      was.replicas.length === work.replicas.length && was.replicas.every((status, at) => status === work.replicas[at]);
    return same ? was : work;
  });
}

/** Formats numbers as ranges: 1 to 3, 7. @param {number[]} numbers */
export function ranges(numbers) {
  const parts = [];
  for (let at = 0; at < numbers.length; at++) {
    const first = numbers[at];
    while (numbers[at + 1] === numbers[at] + 1) at++;
    parts.push(numbers[at] - first > 1 ? `${first} to ${numbers[at]}` : numbers[at] > first ? `${first}, ${numbers[at]}` : `${first}`);
  }
  return parts.join(", ");
}

/** @param {Need} one @param {Need} other */
export const worstFirst = (one, other) => ORDER[one.level] - ORDER[other.level] || natural(one.key, other.key);

/**
 * Returns the state of a workload in one word, and its reason.
 * @param {Workload} work @param {boolean} isCertain whether all problems are known
 */
export function workloadState({ need, level, levels, replicas, rollout, object }, isCertain) {
  if (need) return { state: need.state, text: need.kind === "containers" ? need.text : `${need.name}: ${need.text}` };
  if (level === "good") {
    const ended = ["stopped", "completed", "scheduled"].find((state) => replicas.every((status) => status.state === state));
    return { state: ended ?? (isCertain ? "healthy" : "ready"), text: "" };
  }
  const status = replicas.find((_, at) => levels[at] !== "good");
  if (status) return { state: stateOf(status), text: reasonOf(status) };
  return { state: rollout?.state === "paused" ? "paused" : object ? "updating" : "removing", text: "" };
}

/** Returns the colour of the state of a repository. @param {Api.GitopsState | undefined} state @returns {Level} */
export function gitopsLevel(state) {
  if (state === "git_invalid" || state === "definitions_invalid") return "bad";
  return state === "drifted" ? "warn" : state === "insync" ? "good" : "busy";
}

/**
 * Flattens repositories and their objects into a tree, each below the repository that applied it.
 * @param {Map<string, Api.GitopsView>} views by group and name
 * @returns {Branch[]}
 */
export function gitopsTree(views) {
  const nameOf = (/** @type {Api.ObjectKey} */ { group, name }) => `${group}/${name}`;
  /** The owner of each repository. One that applied itself is a root. @type {Map<string, string>} */
  const owners = new Map();
  for (const [owner, view] of views) {
    for (const { key, state } of view.status.objects ?? []) {
      const name = nameOf(key);
      if (key.kind === "gitops" && state !== "not_owner" && name !== owner && views.has(name) && !owners.has(name)) owners.set(name, owner);
    }
  }
  /** @type {Branch[]} */
  const all = [];
  const seen = new Set();
  const add = (/** @type {string} */ name, /** @type {string[]} */ above, /** @type {Api.GitopsObject | undefined} */ object) => {
    const view = views.get(name);
    seen.add(name);
    all.push({ key: `gitops ${name}`, kind: "gitops", name, depth: above.length, above, view, object });
    const [own, others] = [[...above, name], view?.status.objects ?? []];
    for (const it of others) {
      const below = nameOf(it.key);
      if (it.key.kind === "gitops" && owners.get(below) === name && !seen.has(below)) add(below, own, it);
      else all.push({ key: `${name} ${it.key.kind} ${below}`, kind: it.key.kind, name: below, depth: own.length, above: own, object: it });
    }
  };
  for (const name of views.keys()) if (!owners.has(name)) add(name, [], undefined);
  // Repositories that applied each other have no root.
  for (const name of views.keys()) if (!seen.has(name)) add(name, [], undefined);
  return all;
}

/** Returns the matching branches and their ancestors. @param {Branch[]} all @param {(branch: Branch) => boolean} wanted */
export function withAbove(all, wanted) {
  /** @type {Branch[]} */
  const found = [];
  for (const branch of [...all].reverse()) if (wanted(branch) || (found.at(-1)?.depth ?? 0) > branch.depth) found.push(branch);
  return found.reverse();
}

/** Returns a node's worst problem, or else its state. @param {Api.NodeView} node @param {Need[]} needs worst first @returns {{level: Level, state: string, text: string, since: string}} */
export function nodeState(node, needs) {
  const need = needs.find(({ kind, name }) => kind === "nodes" && name === node.name);
  if (need) return need;
  const since = node.health?.since ?? node.startedAt;
  if (!node.version) return { level: "busy", state: "joining", text: "not started yet", since };
  if (node.health?.state === "down") return { level: "warn", state: "down", text: node.health.message || "not responding", since };
  if (node.availability === "drain") return { level: "warn", state: "drained", text: `replicas remaining: ${node.replicas}`, since };
  if (node.availability === "pause") return { level: "warn", state: "cordoned", text: "no new replicas are scheduled", since };
  return { level: "good", state: "ready", text: "", since };
}

/** Describes the space on the engine's disk. @param {Api.NodeView} node */
export function diskSpace({ disk }) {
  if (!disk) return "unknown";
  const { inodes = 0, freeInodes = 0 } = disk;
  const notes = [freeInodes < inodes / 5 && `${freeInodes} inodes free`, disk.pullFailed && "an image did not fit"];
  return [`${size(disk.free)} of ${size(disk.size)} free`, ...notes].filter(Boolean).join(", ");
}

/** Returns whether every word occurs in the texts. @param {string} find @param {...(string | undefined)} texts */
export function matches(find, ...texts) {
  const all = texts.join(" ").toLowerCase();
  return find.toLowerCase().split(/\s+/).every((word) => all.includes(word));
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (bytes >= 1000 && unit < 4) [bytes, unit] = [bytes / 1024, unit + 1];
  return `${bytes < 10 && unit ? bytes.toFixed(1) : Math.round(bytes)} ${units[unit]}`;
}

/** Formats a value on one line. @param {unknown} value */
export const brief = (value) => {
  const text = value === undefined ? "(unset)" : typeof value === "string" ? `"${value}"` : JSON.stringify(value);
  return text.length > 200 ? `${text.slice(0, 200)}...` : text;
};

/** Returns the lines that only one of two texts has, the removed ones first. @param {string} before @param {string} after */
export function lineChanges(before, after) {
  const only = (/** @type {string} */ text, /** @type {string} */ other) => {
    /** @type {Map<string, number>} */
    const unmatched = new Map();
    for (const line of other.split("\n")) unmatched.set(line, (unmatched.get(line) ?? 0) + 1);
    return text.split("\n").filter((line) => {
      const count = unmatched.get(line) ?? 0;
      unmatched.set(line, count - 1);
      return count <= 0;
    });
  };
  return [...only(before, after).map((line) => ({ line, isAdded: false })), ...only(after, before).map((line) => ({ line, isAdded: true }))];
}

/**
 * Explains why a signed-in page gets no data. Returns "" while it is live or still connecting.
 * @param {{live: boolean, hasOpened: boolean, at: number, retry: number}} stream @param {boolean} atNode
 */
export function streamProblem({ live, hasOpened, at, retry }, atNode) {
  if (live || retry === 0) return "";
  // Browsers do not tell a page why its WebSocket failed.
  if (atNode && !hasOpened) {
    return "The node is reachable, but the WebSocket connection failed. Safari and iOS browsers may need a trusted certificate " +
      "(`dashboard.certificate`); a proxy must forward the `Upgrade` header. Retrying.";
  }
  return `Showing data from ${new Date(at).toLocaleTimeString()}: ` +
    (atNode ? "the node is not responding. Retrying." : "the dashboard is not responding. Retrying. If `smrctl dashboard` has exited, restart it and open the new link.");
}
