// All workloads on all nodes, by group.

import { workloadActions } from "../actions.js";
import { h } from "../dom.js";
import { inProgress, matches, readyText, shownState, word } from "../model.js";
import { choose, find, nodeLinks, nothing, objectLink, pill, select, squares, table } from "../parts.js";
import { prose } from "../prose.js";
import { hostsOf, listensAt, publishedPorts } from "../published.js";
import { projectNamed } from "../summary.js";

/** @typedef {import("../model.js").Workload} Workload */

const COLUMNS = [
  { title: "Workload", width: "minmax(0,1.7fr)" },
  { title: "Ready", width: "minmax(0,.9fr)" },
  { title: "Image", width: "minmax(0,1.2fr)" },
  { title: "Nodes", width: "minmax(0,1fr)" },
  { title: "Published", width: "minmax(0,1.4fr)" },
  { title: "State", width: "minmax(0,2.1fr)" },
  { title: "", width: "14.5rem", class: "buttons" },
];

const SERVICE_COLUMNS = [{ ...COLUMNS[0], title: "Service" }, ...COLUMNS.slice(1)];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function workloads({ query }, known) {
  const { find: text = "", state = "", by = "group" } = query;
  const found = known.workloads.filter((work) =>
    (!state || (state === "bad" ? ["bad", "warn"].includes(work.level) : state === "changing" ? work.level === "busy" || inProgress(work.rollout) : work.level === "good")) &&
    (!text || matches(text, ...searchable(work))));
  /** @type {Map<string, Workload[]>} */
  const groups = new Map();
  for (const work of found) {
    const keys = by === "node" ? (work.nodes.length ? work.nodes : ["no node"]) : by === "image" ? [work.image] : by === "none" ? [""] : [work.shown.group];
    for (const key of keys) groups.set(key, [...(groups.get(key) ?? []), work]);
  }
  // With many workloads, groups start collapsed.
  const many = known.workloads.length > 500;
  return [
    h("h1", null, "Workloads"),
    h("div", { class: "filters" }, find(text, "Search name, image, node, host, port, label"),
      select("State", "state", state, [["", "all"], ["bad", "failing"], ["changing", "updating"], ["good", "healthy"]]),
      select("Group by", "by", by, [["group", "group"], ["node", "node"], ["image", "image"], ["none", "none"]])),
    found.length === 0 && nothing(known.workloads.length, "workloads"),
    [...groups].map(([name, works]) => {
      const count = by === "group" && projectNamed(name)?.count;
      const isClosed = (query.closed ?? "").split(",").includes(name) !== many;
      const toggle = () => {
        const closed = new Set((query.closed ?? "").split(",").filter(Boolean));
        closed.delete(name) || closed.add(name);
        choose({ closed: [...closed].join() });
      };
      return h("section", { key: name, class: "group" },
        name && h("h2", null, h("button", { type: "button", "aria-expanded": String(!isClosed), onclick: toggle }, name), count && h("span", { class: "dim" }, `${readyText(count)} ready`)),
        !isClosed && table(name || "Workloads", COLUMNS, works, (work) => row(work, known.uncertainty), by === "group" ? () => known.uncertainty : undefined));
    }),
  ];
}

/** @param {string} label @param {Workload[]} works @param {import("../app.js").Known} known */
export const workloadTable = (label, works, known) => table(label, SERVICE_COLUMNS, works, (work) => row(work, known.uncertainty, work.level === "busy"));

/** Renders an image so that a narrow column breaks it between registry, name and tag. @param {string} image */
const imageName = (image) => h("span", { class: "image" }, image.match(/.+?([/:@]|$)/g)?.map((part) => h("span", { class: "whole" }, part)));

/** Returns the hosts and ports at which clients reach a workload. @param {Workload} work */
const addresses = (work) => [...new Set([...hostsOf(work), ...publishedPorts(work).map(listensAt)])];

/** @param {Workload} work */
function searchable(work) {
  const { meta, spec } = work.object?.definition ?? {};
  return [work.key, work.title, spec?.engineName, spec?.labels?.["com.docker.compose.service"], work.image, ...work.nodes, ...addresses(work),
    ...Object.entries(meta?.labels ?? {}).map((pair) => pair.join("="))];
}

/** @param {Workload} work @param {string} uncertainty */
function row(work, uncertainty, showsReason = true) {
  const { standing, updated, replicas } = work.summary;
  const [state, text] = [shownState(standing, uncertainty), standing.text];
  const rollout = inProgress(work.rollout);
  const changing = rollout && `${word(rollout.state)}: ${updated} of ${work.replicas.length} updated`;
  const published = addresses(work);
  return {
    key: work.key,
    level: work.level,
    cells: [
      objectLink("containers", work.group, work.name),
      work.object?.definition.spec.schedule ? null : [h("span", { class: "count" }, `${work.ready} of ${work.wanted}`), squares(work.replicas, (status) => replicas[status.key.index].level)],
      imageName(work.image),
      nodeLinks(work.nodes),
      [published.slice(0, 3).map((address) => h("div", { class: "address" }, address)), published.length > 3 && h("span", { class: "dim" }, `${published.length - 3} more`)],
      [pill(work.level, state), showsReason && text && [" ", prose(text)], changing && h("span", { class: "dim" }, ` ${changing}`)],
      workloadActions(work),
    ],
  };
}
