// The scheduled jobs, the backups and the copies of a workload.

import { h } from "../dom.js";
import { ago, pill } from "../parts.js";
import { ask } from "../store.js";

/** @type {Record<string, string>} */
const TITLES = { "-": "Schedule", "volume.backup": "Backup", "volume.check": "Restore check", "volume.standby": "Standby" };

/** Renders a line for each job, and one for each volume that is backed up. @param {import("../model.js").Workload} work */
export function jobs(work) {
  const spec = work.object?.definition.spec;
  if (!spec?.schedule && !spec?.jobs && !spec?.backup && !spec?.standby) return null;
  // Poll, because runs cannot be watched.
  const version = `${work.object?.revision} ${Math.floor(Date.now() / 5_000)}`;
  const items = (/** @type {string} */ path, list = "items") => /** @type {any[]} */ (/** @type {any} */ (ask(path, version).data)?.[list] ?? []).filter((it) => it.group === work.group);
  const names = work.replicas.map((status) => `${work.group}-${work.name}-${status.key.index}`);
  const volumes = spec.backup ? items("volumes").filter((it) => it.backup && names.includes(it.replica)) : [];
  const copies = spec.standby ? items("volumes", "copies").filter((it) => names.includes(it.replica)) : [];
  return [items("jobs").filter((it) => it.name === work.name && it.cron).map(jobLine), volumes.map(volumeLine), copies.map(copyLine)];
}

/** @param {any} job */
function jobLine({ job, cron, timeZone, next, paused, last }) {
  const level = ["failed", "lost", "missed"].includes(last?.state) ? "bad" : last?.state === "completed" ? "good" : "busy";
  return h("p", { class: "dim facts-line", key: job }, TITLES[job] ?? `Job ${job}`, " ", h("code", null, `${cron} ${timeZone}`.trim()),
    paused ? ", paused" : next && [", next in ", ago(next)],
    last && [", last ", ago(last.due), " ago ", pill(level, last.state), last.message && ` ${last.message}`]);
}

/** @param {any} volume */
function volumeLine({ replica, source, backup }) {
  const since = (/** @type {string | null} */ time) => (time ? [ago(time), " ago"] : "never");
  return h("p", { class: "dim facts-line", key: `${replica} ${source}` }, "Volume ", h("span", { class: "address" }, source), ` of ${replica}: backed up `, since(backup.last), ", checked ", since(backup.checked));
}

/** @param {any} copy */
function copyLine({ replica, node, state, asOf }) {
  return h("p", { class: "dim facts-line", key: `${replica} ${node}` }, `Copy of ${replica} on ${node}: ${state}`, asOf && [", from ", ago(asOf), " ago"]);
}
