// All workloads on all nodes, by group.

import { workloadActions } from "../actions.js";
import { h } from "../dom.js";
import { levelOf, matches, reasonOf, stateOf, word } from "../model.js";
import { choose, find, link, nothing, objectLink, pill, select, squares, table, to } from "../parts.js";

/** @typedef {import("../model.js").Workload} Workload */

const COLUMNS = [
  { title: "Workload", width: "minmax(0,1.2fr)" },
  { title: "Ready", width: "minmax(0,1fr)" },
  { title: "Image", width: "minmax(0,1.2fr)" },
  { title: "Nodes", width: "minmax(0,.9fr)" },
  { title: "State", width: "minmax(0,2.6fr)" },
  { title: "", width: "14.5rem", class: "buttons" },
];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function workloads({ query }, known) {
  const { find: text = "", state = "", by = "group" } = query;
  const found = known.workloads.filter((work) =>
    (!state || (state === "bad" ? work.level === "bad" : state === "changing" ? work.level === "busy" : work.level === "good")) &&
    matches(text, work.group, work.name, work.image, ...work.nodes, ...Object.entries(work.object?.definition.meta.labels ?? {}).map((pair) => pair.join("="))));
  /** @type {Map<string, Workload[]>} */
  const groups = new Map();
  for (const work of found) {
    const keys = by === "node" ? (work.nodes.length ? work.nodes : ["no node"]) : by === "image" ? [work.image] : by === "none" ? [""] : [work.group];
    for (const key of keys) groups.set(key, [...(groups.get(key) ?? []), work]);
  }
  // With many workloads, groups start collapsed.
  const many = known.workloads.length > 500;
  return [
    h("h1", null, "Workloads"),
    h("div", { class: "filters" }, find(text, "Search name, image, node, label"),
      select("State", "state", state, [["", "all"], ["bad", "failing"], ["changing", "updating"], ["good", "healthy"]]),
      select("Group by", "by", by, [["group", "group"], ["node", "node"], ["image", "image"], ["none", "none"]])),
    found.length === 0 && nothing(known.workloads.length, "workloads"),
    [...groups].map(([name, works]) => {
      const ready = works.reduce((sum, work) => sum + work.ready, 0);
      const wanted = works.reduce((sum, work) => sum + work.wanted, 0);
      const isClosed = (query.closed ?? "").split(",").includes(name) !== many;
      const toggle = () => {
        const closed = new Set((query.closed ?? "").split(",").filter(Boolean));
        closed.delete(name) || closed.add(name);
        choose({ closed: [...closed].join() });
      };
      return h("section", { key: name, class: "group" },
        name && h("h2", null, h("button", { type: "button", "aria-expanded": String(!isClosed), onclick: toggle }, name), h("span", { class: "dim" }, `${ready} of ${wanted} ready`)),
        !isClosed && table(name || "Workloads", COLUMNS, works, row, by === "group" ? () => "" : undefined));
    }),
  ];
}

/** @param {Workload} work */
function row(work) {
  const now = Date.now();
  const troubled = work.replicas.find((status) => levelOf(status, now) === "bad") ?? work.replicas.find((status) => levelOf(status, now) !== "good");
  const changing = work.changed < work.replicas.length ? `updated: ${work.changed} of ${work.replicas.length}` : "";
  const ports = (work.object?.definition.spec.ports ?? []).filter((/** @type {any} */ port) => port.host);
  return {
    key: work.key,
    level: work.level,
    cells: [
      objectLink("containers", work.group, work.name),
      [h("span", { class: "count" }, `${work.ready} of ${work.wanted}`), squares(work.replicas, (status) => levelOf(status, now))],
      h("span", { class: "image" }, work.image),
      [work.nodes.length > 3 ? `${work.nodes.length} nodes` : work.nodes.map((node, at) => [at > 0 && ", ", link(to("nodes", node), node)]),
        ports.length > 0 && h("span", { class: "dim" }, ` :${ports.map((/** @type {any} */ port) => port.host).join(", :")}`)],
      work.level === "good" ? pill("good", "healthy")
        : [pill(work.level, troubled ? stateOf(troubled) : work.object ? "updating" : "removing"), " ", troubled && reasonOf(troubled), changing && h("span", { class: "dim" }, ` ${word(changing)}`)],
      workloadActions(work),
    ],
  };
}
