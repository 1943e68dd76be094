// CPU and memory usage of nodes and workloads. Nodes only sample it while it is being requested, so a
// page that shows it polls every few seconds.

import { points, processors, together } from "./curve.js";
import { h } from "./dom.js";
import { fullName, size } from "./model.js";
import { bar } from "./parts.js";
import { ask, lists } from "./store.js";

/** @typedef {import("./curve.js").Sample} Sample */

/** Poll interval in milliseconds per 50 nodes, so that an idle page costs no more in a larger cluster. */
const EVERY = 5000;

/** Maximum slowdown factor. Nodes stop sampling after a minute without a request. */
const RARELY = 6;
const [WIDTH, HEIGHT] = [72, 18];

/** Returns the cached usage. @param {string} of @param {number} every the poll interval */
const known = (of, every) => ask(`usage?history=true&of=${of}`, Math.floor(Date.now() / every)).data;

/** Returns the time of a node's latest sample, on which its row depends. @param {any} node */
export const usedAt = (node) => samplesOf(node).at(-1)?.time ?? "";

/** @param {any} node @returns {Sample[]} */
const samplesOf = (node) => known("nodes", EVERY * Math.min(RARELY, Math.max(1, Math.ceil(lists.nodes.size / 50))))?.nodes.find((/** @type {any} */ it) => it.node === node.name)?.samples ?? [];

/** Renders a node's usage, or nothing while it is unknown. @param {any} node */
export function usedOfNode(node) {
  const samples = samplesOf(node);
  return samples.length > 0 && both(samples, node.cpus * 1000, node.memory);
}

/** Renders how much of a node's CPUs and memory is in use. @param {any} node */
export function barsOfNode(node) {
  const last = samplesOf(node).at(-1);
  return [
    bar((last?.cpuMillis ?? 0) / 1000 / node.cpus, `${last ? processors(last.cpuMillis) : "?"} of ${node.cpus} CPUs`, true),
    bar((last?.memory ?? 0) / node.memory, `${last ? size(last.memory) : "?"} of ${size(node.memory)}`, true),
  ];
}

/** Renders a workload's usage next to its reservation. @param {import("./model.js").Workload} work */
export function usedByWorkload(work) {
  const names = new Set(work.replicas.map((status) => `containers/${work.group}/${fullName(status)}`));
  const found = (known(`${encodeURIComponent(work.group)}/${encodeURIComponent(work.name)}`, EVERY)?.replicas ?? []).filter((/** @type {any} */ it) => names.has(it.replica));
  const samples = together(found.map((/** @type {any} */ it) => it.samples));
  if (samples.length === 0) return null;
  const sum = (/** @type {string} */ what) => found.reduce((/** @type {number} */ all, /** @type {any} */ it) => all + (it[what] ?? 0), 0);
  const most = (/** @type {"cpuMillis" | "memory"} */ what) => Math.max(...samples.map((sample) => sample[what])) * 1.1;
  const [cpu, memory] = [sum("reservedCpuMillis"), sum("reservedMemory")];
  const reserved = [cpu && `${processors(cpu)} CPUs`, memory && size(memory)].filter(Boolean).join(", ");
  return h("div", { class: "usage" }, "Usage", both(samples, Math.max(cpu, most("cpuMillis")), Math.max(memory, most("memory"))),
    h("span", { class: "dim" }, reserved ? `reserved: ${reserved}` : "no reservation"));
}

/** @param {Sample[]} samples @param {number} cpu @param {number} memory the maximum of each line */
function both(samples, cpu, memory) {
  const last = samples[samples.length - 1];
  return [
    line("cpu", points(samples, "cpuMillis", cpu, WIDTH, HEIGHT), `${processors(last.cpuMillis)} CPUs`),
    line("memory", points(samples, "memory", memory, WIDTH, HEIGHT), size(last.memory)),
  ];
}

/** Renders a sparkline of the last five minutes, and the latest value. @param {string} name @param {string} places @param {string} text */
const line = (name, places, text) =>
  h("span", { key: name, class: "used", title: "Last 5 minutes", style: { display: "inline-flex", "align-items": "center", gap: ".4rem", "white-space": "nowrap" } },
    h("svg", { "aria-hidden": "true", width: WIDTH, height: HEIGHT, viewBox: `0 -1 ${WIDTH} ${HEIGHT + 2}`, style: { color: "var(--main)" } },
      h("polyline", { points: places, fill: "none", stroke: "currentColor", "stroke-width": 1.5, "stroke-linejoin": "round" })),
    text);
