// Nodes with their health, reserved resources and replicas.

import { nodeAvailability } from "../actions.js";
import { RESOURCES, charts } from "../charts.js";
import { h } from "../dom.js";
import { diskSpace, fullName, matches, natural, several, size } from "../model.js";
import { ago, answered, bar, button, find, isSingle, link, nothing, objectLink, pill, select, table, to } from "../parts.js";
import { needRow } from "../problems.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { ask, every, lists } from "../store.js";
import { nodeSummary, replicaStanding, sortedNodes } from "../summary.js";
import { usedAt, usedOfNode } from "../usage.js";

/** @param {any} node */
const role = (node) => [node.leader && "leader", node.raft].filter(Boolean).join(", ");

/** Renders the resources that replicas have reserved on a node. @param {Api.NodeView} node */
const reserved = ({ cpus = 0, memory = 0, requestedCpuMillis = 0, requestedMemory = 0, reservedCpuMillis = 0, reservedMemory = 0 }) => [
  bar(requestedCpuMillis / Math.max(1, cpus * 1000 - reservedCpuMillis), `${requestedCpuMillis / 1000} of ${cpus} CPUs`, true),
  bar(requestedMemory / Math.max(1, memory - reservedMemory), `${size(requestedMemory)} of ${size(memory)}`, true),
];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function nodes({ name, query }, known) {
  const all = sortedNodes();
  if (name) return one(name, all.find((node) => node.name === name), known);
  const { find: text = "", state = "" } = query;
  const found = all.filter((node) => (!state || (nodeSummary(node).state === "ready") === (state === "good")) &&
    matches(text, node.name, node.version, ...Object.entries(node.effectiveLabels ?? {}).map((pair) => pair.join("="))));
  return [
    h("h1", null, "Nodes"),
    h("div", { class: "filters" }, find(text, "Search name, version, label"), select("State", "state", state, [["", "all"], ["bad", "not ready"], ["good", "ready"]])),
    all.length > 50 && h("div", { class: "map" }, found.map((node) => h("a", { key: String(node.id), class: nodeSummary(node).standing.level, href: to("nodes", node.name), title: `${node.name}: ${nodeSummary(node).standing.state}`, "aria-label": `${node.name}, ${nodeSummary(node).standing.state}` }))),
    found.length === 0 ? nothing(all.length, "nodes") : table("Nodes", [
      { title: "Node", width: "minmax(0,1fr)" }, { title: "State", width: "minmax(0,1fr)" }, { title: "Replicas", width: "5rem", class: "number" }, { title: "Reserved", width: "minmax(0,1.6fr)" }, { title: "Used", width: "minmax(0,1.6fr)" }, { title: "Disk free", width: "5.5rem", class: "number" }, { title: "Role", width: "minmax(0,1fr)" }, { title: "Version", width: "minmax(0,1.2fr)" },
    ], found, (node) => {
      const { level, state, text } = nodeSummary(node).standing;
      return {
        key: String(node.id), level,
        cells: [h("a", { class: "name", href: to("nodes", node.name) }, node.name), [pill(level, state), text && [" ", prose(text)]], String(nodeSummary(node).replicas), h("div", { class: "usage" }, reserved(node)), h("div", { class: "usage" }, usedOfNode(node)), node.disk ? size(node.disk.free) : "unknown", role(node), `smr ${node.version}, ${node.engine}`],
      };
    }, (node) => `${usedAt(node)} ${JSON.stringify(nodeSummary(node))}`),
  ];
}

/** @param {string} name @param {any} node @param {import("../app.js").Known} known */
function one(name, node, known) {
  if (!node) return [h("h1", null, name), h("p", null, "Node not found. It may have been removed. ", link(to("nodes"), "All nodes"))];
  const { level, state, text, since } = nodeSummary(node).standing;
  const { replicas, moved } = nodeSummary(node);
  const here = [...lists.replicas.values()].filter((status) => status.node === name).sort((first, other) => natural(fullName(first), fullName(other)));
  /** @type {[string, import("../dom.js").Child][]} */
  const facts = [
    ["Role", role(node)], ["Reserved", h("div", { class: "usage" }, reserved(node))], ["Used", h("div", { class: "usage" }, usedOfNode(node) || "no data yet")],
    ["Hardware", `${node.cpus} CPUs (${node.arch}), ${size(node.memory)}`], ["Disk", diskSpace(node)],
    ["System", `${node.os}, kernel ${node.kernel}`], ["Version", `smr ${node.version}, ${node.engine}`], ["Uptime", ago(node.startedAt)],
    ["Labels", Object.entries(node.effectiveLabels ?? {}).map(([key, value]) => h("code", { key, class: "label" }, `${key}=${value}`))],
  ];
  return [
    h("div", { class: "title" }, h("h1", null, name), pill(level, state), text && h("span", null, prose(text)), level !== "good" && ago(since),
      may("admin") && h("div", { class: "buttons" },
        node.availability === "active" ? button("Cordon", () => nodeAvailability(node, "pause")) : button("Uncordon", () => nodeAvailability(node, "active")),
        node.availability !== "drain" && button("Drain", () => nodeAvailability(node, "drain")))),
    known.needs.filter((need) => need.kind === "nodes" && need.name === name).map((need) => needRow(need, known)),
    h("dl", { class: "facts" }, facts.flatMap(([title, value]) => [h("dt", null, title), h("dd", null, value)])),
    answered(ask(`usage/past?nodes=true&of=${encodeURIComponent(name)}`, every(60)), (data) => charts(RESOURCES, [data.series[name] ?? []], [], 0)),
    h("h2", null, several(replicas, "replica")),
    moved > 0 && h("p", { class: "dim" }, `Reassigned to other nodes, and yet to be removed here: ${moved}`),
    here.length > 0 && table("Replicas", [
      { title: "Replica", width: "minmax(0,1.5fr)" }, { title: "State", width: "minmax(0,1fr)" }, { title: "Duration", width: "5rem" }, { title: "Reason", width: "minmax(0,2fr)" },
    ], here, (status) => {
      const standing = replicaStanding(status);
      return {
        key: fullName(status), level: standing.level,
        cells: [[objectLink("containers", status.key.group, status.key.name), !isSingle(status.key.group, status.key.name) && h("span", { class: "dim" }, ` ${status.key.index}`)], pill(standing.level, standing.state), ago(standing.since), prose(standing.text)],
      };
    }),
  ];
}
