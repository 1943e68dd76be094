// User actions, each with a description of its effect and the equivalent command.

import { question, now } from "./dialog.js";
import { h } from "./dom.js";
import { button, field, go, isSingle, link, losses, nameOf, pill, to } from "./parts.js";
import { prose } from "./prose.js";
import { api, exec, may } from "./session.js";
import { brief, canScale, several } from "./model.js";
import { changed, lists } from "./store.js";

/** @typedef {import("./model.js").Workload} Workload */

const part = encodeURIComponent;

/** Describes how a rollout proceeds. @param {Workload} work */
const rolling = (work) => `${several(work.replicas.length, "replica")}, ${work.object?.definition.spec.update?.parallelism ?? 1} at a time`;

/** Returns the name that users know a replica by. @param {string} group @param {string} replica */
export function replicaName(group, replica) {
  const name = lists.replicas.get(`${group}/${replica}`)?.key.name ?? "";
  return isSingle(group, name) ? nameOf("containers", group, name).name : replica;
}

/** @param {Workload} work */
export const restart = (work) => question({
  title: `Restart ${work.title}?`,
  effect: () => h("p", null, `Restarts ${rolling(work)}, with the same definition.`),
  action: "Restart",
  command: () => `smrctl restart containers/${work.key}`,
  run: () => api(`replicas/${part(work.group)}/${part(work.name)}/restart`, { method: "POST" }),
});

/** @param {string} group @param {string} replica */
export const restartReplica = (group, replica) => question({
  title: `Restart ${replicaName(group, replica)}?`,
  effect: () => h("p", null, "Restarts this replica immediately. Other replicas keep running."),
  action: "Restart",
  command: () => `smrctl restart containers/${group}/${replica}`,
  run: () => api(`replicas/${part(group)}/${part(replica)}/restart`, { method: "POST" }),
});

/** @param {Workload} work */
export function scale(work) {
  const { replicas: current = 1, schedule } = work.object?.definition.spec ?? {};
  let typed = String(current);
  const oninput = (/** @type {any} */ event) => {
    typed = event.target.value;
    changed();
  };
  question({
    title: `Scale ${work.title}`,
    effect: () => [
      h("label", { class: "typed" }, "Replicas", h("input", { type: "number", min: "0", max: "1000", required: true, value: typed, "data-first": true, oninput })),
      h("p", null, `Current replicas: ${current}. Scaling does not restart existing replicas.`),
      schedule && typed === "0" && h("p", { class: "notice" }, "Without a replica, its schedule starts no runs."),
    ],
    action: "Scale",
    command: () => `smrctl scale ${work.key} ${typed}`,
    run: async () => {
      if (Number(typed) === current) return;
      const body = JSON.stringify({ spec: { replicas: Number(typed) } });
      await api(`objects/containers/${part(work.group)}/${part(work.name)}`, { method: "PATCH", type: "application/merge-patch+json", body });
    },
  });
}

/** @param {Workload} work @param {Api.RollbackRequest} options @returns {Promise<any>} */
function requestRollback(work, options) {
  const key = { prefix: "simplecontainer.io/v1", kind: "containers", group: work.group, name: work.name };
  return api("rollback", { method: "POST", type: "application/json", body: JSON.stringify({ objects: [key], ...options }) });
}

/** Offers a rollback to the last good release, which only the cluster knows. @param {Workload} work */
export const goToLastGood = (work) => goBack(work);

/** Shows the fields that a rollback would change, and asks for confirmation. @param {Workload} work @param {number} [generation] */
export const goBack = (work, generation) => now(async () => {
  /** @type {Api.RollbackResponse} */
  const { results: [plan] = [], warnings = [], losses: lost, revision } = await requestRollback(work, { to: generation, dryRun: true });
  const notes = warnings.map((it) => h("p", { class: "notice" }, prose(it.message)));
  if (!plan) return question({ title: `Nothing to roll back in ${work.title}`, effect: () => notes });
  question({
    title: `Roll back ${work.title} to generation ${plan.restores}?`,
    wide: true,
    effect: () => [
      h("p", null, `Restores the definition, images and secrets of generation ${plan.restores} and updates ${rolling(work)}.`),
      plan.changes.map((change) => field(change, brief)),
      losses(lost),
      notes,
    ],
    action: "Roll back",
    command: () => `smrctl rollback containers/${work.key} --to ${plan.restores}`,
    // With the plan's revision, the cluster refuses to roll back changes that the user has not seen.
    run: () => requestRollback(work, { to: plan.restores, revision }),
  });
});

/** Runs `pause`, `resume` or `promote` without confirmation, since each is reversible. @param {Workload} work @param {string} action */
export const rollout = (work, action) => now(() => api(`rollouts/${part(work.group)}/${part(work.name)}/${action}`, { method: "POST" }));

/** @param {string} kind @param {string} group @param {string} name @param {number} [replicas] */
export function remove(kind, group, name, replicas = 0) {
  // Deleting these kinds also destroys their contents.
  const loses = kind === "volume" || kind === "secret" || kind === "certkey";
  const effect = kind === "volume" ? "Deletes the volume AND ALL ITS DATA from every node."
    : kind === "containers" ? `Stops and removes ${several(replicas, "container")}. Volumes and their data are kept.`
    : kind === "gitops" ? "Also removes the objects applied from this repository, except volumes and objects with pruning disabled."
    : "Replicas that use this object are not affected until they restart.";
  const shown = nameOf(kind, group, name);
  question({
    title: `Delete ${kind}/${shown.group}/${shown.name}?`,
    effect: () => h("p", null, effect),
    action: "Delete",
    danger: true,
    typed: loses ? name : undefined,
    command: () => `smrctl remove ${kind}/${group}/${name}`,
    run: async () => {
      await api(`objects/${kind}/${part(group)}/${part(name)}`, { method: "DELETE" });
      go(to(kind === "containers" ? "workloads" : kind === "gitops" ? "gitops" : "objects"));
    },
  });
}

/** @param {Api.JobView} job */
export const jobPath = ({ group, name, job }) => `jobs/${[group, name, job].map(part).join("/")}`;

/** @param {Api.JobView} job @param {string} title */
export const runJob = (job, title) => question({
  title: `Run ${title} now?`,
  effect: () => h("p", null, "Starts an extra run. The schedule stays as it is."),
  action: "Run",
  command: () => `smrctl job run ${job.group}/${job.name}${job.job === "-" ? "" : `/${job.job}`}`,
  run: () => api(jobPath(job), { method: "POST", body: JSON.stringify({ action: "run" }) }),
});

/** Syncs a repository. @param {Api.GitopsView} view */
export function sync(view) {
  const { group, name } = view.key;
  const objects = (view.status.objects ?? []).filter((it) => ["missing", "drifted", "extra"].includes(it.state));
  const removed = objects.filter((it) => it.state === "extra");
  const much = removed.length > 0 && removed.length * 2 > (view.status.objects ?? []).length;
  const data = removed.some((it) => it.key.kind === "volume");
  const words = { missing: "create", drifted: "change", extra: "remove" };
  question({
    title: `Sync ${group}/${name}?`,
    wide: objects.length > 0,
    effect: () => [
      h("p", null, "Fetches the latest commit and applies it to the cluster."),
      h("ul", { class: "plan" }, objects.map((it) =>
        h("li", null, h("strong", null, words[/** @type {"missing"} */ (it.state)]), ` ${it.key.kind}/${it.key.group}/${it.key.name}`,
          it.key.kind === "volume" && it.state === "extra" && h("strong", { class: "bad" }, " AND ALL ITS DATA"),
          (it.changes ?? []).map((change) => field(change, brief))))),
    ],
    action: "Sync",
    danger: removed.length > 0,
    typed: much || data ? name : undefined,
    command: () => `smrctl gitops sync gitops/${group}/${name}`,
    run: () => api(`gitops/${part(group)}/${part(name)}/sync`, { method: "POST" }),
  });
}

/** @param {Api.GitopsView} view */
export const refresh = (view) => now(() => api(`gitops/${part(view.key.group)}/${part(view.key.name)}/refresh`, { method: "POST" }));

/** @param {Api.NodeView} node @param {"active" | "pause" | "drain"} availability */
export function nodeAvailability(node, availability) {
  const texts = {
    active: ["Uncordon", "Uncordon", "uncordon", "Allows new replicas on this node again. Existing replicas are not moved."],
    pause: ["Cordon", "Cordon", "cordon", "Stops scheduling new replicas on this node. Existing replicas keep running."],
    drain: ["Drain", "Drain", "drain", `Moves ${several(node.replicas ?? 0, "replica")} to other nodes, where placement rules and capacity allow. Replicas with local data stay on this node.`],
  };
  const [title, action, verb, effect] = texts[availability];
  question({
    title: `${title} ${node.name}?`,
    effect: () => h("p", null, effect),
    action,
    command: () => `smrctl node ${verb} ${node.name}`,
    run: () => api(`nodes/${part(String(node.id))}`, { method: "PATCH", body: JSON.stringify({ availability }) }),
  });
}

/** Returns the button that renews a route's certificate, unless the user or the certificate rules that out. @param {Api.RouteView | undefined} route */
export const renewButton = (route) => route?.certificate && route.certificate.source !== "certkey" && may("change") &&
  button("Renew", () => renew(route), { label: `Renew the certificate of ${route.host}` });

/** @param {Api.RouteView} route */
const renew = ({ host, certificate }) => question({
  title: `Renew the certificate of ${host}?`,
  effect: () => h("p", null,
    certificate?.source === "internal" ? "The cluster's web CA issues a new certificate." : "Orders a new certificate now. The CA's rate limits apply.",
    certificate?.notAfter && " The current one is served until then."),
  action: "Renew",
  command: () => `smrctl cert renew ${/^[\w.-]+$/.test(host) ? host : `'${host}'`}`,
  run: async () => {
    await api(`routes/${part(host)}/renew`, { method: "POST" });
    question({ title: "Renewal requested", effect: () => h("p", null, `The page shows the new certificate of ${host}, or why the order failed.`) });
  },
});

export const testAlerts = () => question({
  title: "Send a test message?",
  effect: () => h("p", null, "The leader sends one message to every receiver."),
  action: "Send",
  command: () => "smrctl alerts test",
  run: async () => {
    /** @type {Api.AlertTest} */
    const { answers, node } = await api("alerts/test", { method: "POST" });
    const lines = answers.map((it) => h("li", null, pill(it.ok ? "good" : "bad", it.ok ? "sent" : "failed"), " ", h("strong", null, it.receiver), " ", prose(it.message)));
    question({ title: "Test message", effect: () => (lines.length > 0 ? h("ul", { class: "steps" }, lines) : h("p", null, `The leader ${node} has no receivers.`)) });
  },
});

/** Runs a command in a container, without a terminal. @param {string} group @param {string} replica */
export function runCommand(group, replica) {
  let line = "";
  /** @type {any} */
  let said = null;
  question({
    title: `Run a command in ${replicaName(group, replica)}`,
    wide: true,
    stays: true,
    effect: () => [
      h("label", { class: "typed" }, "Shell command (sh)", h("input", { value: line, "data-first": true, spellcheck: "false", autocomplete: "off", oninput: (/** @type {any} */ event) => { line = event.target.value; } })),
      said && h("pre", { class: "output", tabindex: "0" }, said.output || "(no output)"),
      said && h("p", null, said.cut ?? `Exited with code ${said.exit}.`),
    ],
    action: "Run",
    command: () => `smrctl exec containers/${group}/${replica} -it -- sh`,
    run: async () => {
      said = await exec(group, replica, ["sh", "-c", line]);
    },
  });
}

/** Returns the workload's buttons that the user may use. @param {Workload} work */
export const workloadActions = (work) => !work.object ? null : [
  link(to("containers", work.group, work.name, "logs"), "Logs"),
  may("change") && [
    button("Restart", () => restart(work)),
    canScale(work) && button("Scale", () => scale(work)),
  ],
];
