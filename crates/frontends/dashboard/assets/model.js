// Joins objects and statuses into what the pages show. Pure functions.
//
// Counts, states and times come from the server; see `summary.js`.

/**
 * @typedef {"bad" | "warn" | "busy" | "good"} Level
 * @typedef {{level: Level, state: string, text: string, since: string | null}} Standing
 * @typedef {{ready: number, wanted: number, stopped: number, idle?: string}} Count
 * @typedef {{key: string, project: string, standing: Standing, count: Count, updated: number, nodes: string[], replicas: Record<number, Standing>}} Service
 * @typedef {{key: string, group: string, name: string, object: Api.Object | undefined, replicas: Api.ReplicaStatus[], summary: Service, wanted: number,
 *   ready: number, level: Level, image: string, generation: number, rollout: Api.Rollout | null | undefined, nodes: string[], shown: Name, title: string}} Workload
 * @typedef {{group: string, name: string}} Name
 * @typedef {{key: string, level: Level, state: string, kind: string, group: string, name: string, title: string,
 *   text: string, help: string, since: string, replica?: string, job?: string, workloads: string[]}} Need
 * @typedef {{key: string, kind: string, name: string, depth: number, above: string[], view?: Api.GitopsView, object?: Api.GitopsObject}} Branch
 * @typedef {{generation: number, rollout?: Api.Rollout | null}} Change
 */

const ORDER = { bad: 0, warn: 1, busy: 2, good: 3 };

/** Formats a number with its noun. @param {number} count @param {string} what */
export const several = (count, what) => `${count} ${what}${count === 1 ? "" : "s"}`;

/** Formats a count of replicas. @param {Count} count */
export const readyText = ({ ready, wanted }) => `${ready} of ${wanted}`;

/** Returns a rollout unless it has ended. @param {Api.Rollout | null | undefined} rollout */
export const inProgress = (rollout) => (rollout && ["updating", "canary", "paused", "rolling_back"].includes(rollout.state) ? rollout : undefined);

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
 * Joins the summaries of services with their objects and replicas, sorted by group and name.
 * @param {Service[]} services @param {Map<string, Api.Object>} objects @param {Map<string, Api.ReplicaStatus>} replicas @param {Map<string, Change>} rollouts
 * @returns {Workload[]}
 */
export function workloads(services, objects, replicas, rollouts) {
  /** @type {Map<string, Api.ReplicaStatus[]>} */
  const found = new Map(services.map(({ key }) => [key, []]));
  for (const status of replicas.values()) found.get(`${status.key.group}/${status.key.name}`)?.push(status);
  const all = services.map((summary) => {
    const { key, count, standing } = summary;
    const object = objects.get(key);
    const [group, name] = key.split("/");
    const list = (found.get(key) ?? []).sort((one, other) => one.key.index - other.key.index);
    const shown = shownName({ group, name }, object);
    return {
      key, group, name, object, summary, shown, replicas: list, ready: count.ready, wanted: count.wanted, level: standing.level,
      rollout: rollouts.get(key)?.rollout,
      title: `${shown.group}/${shown.name}`,
      image: object ? imageOf(object.definition) : (list[0]?.image ?? ""),
      generation: object?.generation ?? 0,
      nodes: [...summary.nodes].sort(natural),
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
    const same = was && was.object === work.object && was.rollout === work.rollout && was.summary === work.summary &&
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

/** Returns the state to show. Nothing is called healthy while the page may lack a problem. @param {Standing} standing @param {string} uncertainty */
export const shownState = ({ state }, uncertainty) => (uncertainty && state === "healthy" ? "ready" : state);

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
