// Where data is, and what protects it.

import { runJob } from "../actions.js";
import { withQuery } from "../address.js";
import { h } from "../dom.js";
import { matches, size } from "../model.js";
import { ago, answered, button, check, find, link, nothing, objectLink, pill, table, to } from "../parts.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { ask, every } from "../store.js";
import { allJobs } from "./jobs.js";

const COLUMNS = [
  { title: "Volume", width: "minmax(0,1.2fr)" }, { title: "Used by" }, { title: "Node", width: "minmax(0,.7fr)" }, { title: "Backup", width: "minmax(0,2.2fr)" },
  { title: "Standby", width: "minmax(0,1.3fr)" }, { title: "", width: "15rem", class: "buttons" },
];

const answer = () => ask("volumes", every(5));

/** Returns the name of the workload, also if it was removed. @param {Api.VolumeView} volume */
const ownerOf = ({ group, replica }) => replica.slice(group.length + 1).replace(/-\d+$/, "");

/** @param {import("../address.js").Address} address */
export const volumes = ({ query: { find: text = "", unprotected } }) => [
  h("h1", null, "Volumes"),
  h("div", { class: "filters" }, find(text, "Search name, workload, node"), check("Only without a backup", "unprotected", unprotected === "1")),
  answered(answer(), (/** @type {Api.VolumeList} */ { items }) =>
    volumeTable((it) => !(unprotected && it.backup?.last) && matches(text, it.source, it.replica, it.node)) || nothing(items.length, "volumes")),
];

/** Renders the volumes of workloads, if they have any. @param {import("../model.js").Workload[]} works */
export function volumeSection(works) {
  const found = volumeTable((it) => works.some((work) => work.key === `${it.group}/${ownerOf(it)}`));
  return found && h("section", { key: "volumes" }, h("h2", null, "Volumes"), found);
}

/** @param {(volume: Api.VolumeView) => boolean} isWanted */
export function volumeTable(isWanted) {
  const { items = [], copies = [] } = /** @type {Partial<Api.VolumeList>} */ (answer().data ?? {});
  const found = items.filter(isWanted);
  return found.length > 0 && table("Volumes", COLUMNS, found, (volume) => {
    const [{ group, replica, source, node, problem }, name] = [volume, ownerOf(volume)];
    const job = volume.backup ? allJobs().find((it) => it.group === group && it.name === name && it.job === "volume.backup") : undefined;
    const own = copies.filter((it) => it.group === group && it.replica === replica && it.sources.includes(source));
    return {
      key: `${group} ${replica} ${source} ${volume.mountPoint}`,
      cells: [
        h("span", { class: "name", title: `${source} at ${volume.mountPoint}` }, source.replace(/^([\da-f]{12})[\da-f]{52}$/, "$1")),
        objectLink("containers", group, name), link(to("nodes", node), node), backupState(volume, job),
        own.length === 0 ? h("span", { class: "dim" }, "none")
          : own.map((it) => h("div", null, `${it.node}: `, prose(it.problem || it.state), it.asOf && h("span", { class: "dim" }, ", ", ago(it.asOf), " old"))),
        job && [
          job.last && link(withQuery(to("containers", group, name), { runs: `${name}/${job.job}` }), "Snapshots"),
          may("change") && button("Back up now", () => runJob(job, `${name} backup`)),
        ],
      ],
      below: problem && h("strong", { class: "bad" }, prose(problem.message)),
    };
  });
}

/** @param {Api.VolumeView} volume @param {Api.JobView} [job] */
function backupState({ backup, replica }, job) {
  if (!backup) return pill("warn", "no backup");
  const bytes = replica.endsWith(`-${job?.last?.index}`) && job?.last?.snapshots?.[0]?.bytes;
  return [
    job?.problem ? pill("bad", "failing") : backup.last ? pill("good", "saved") : pill("warn", "not yet"),
    backup.last && h("span", { class: "dim" }, job?.problem ? " saved " : " ", ago(backup.last), " ago", bytes ? `, ${size(bytes)}` : "",
      backup.checked ? [", checked ", ago(backup.checked), " ago"] : ", not checked"),
  ];
}
