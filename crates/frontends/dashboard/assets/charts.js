// Charts of past usage, with incidents marked on them.

import { processors } from "./curve.js";
import { h } from "./dom.js";
import { size, word } from "./model.js";
import { clock, lines } from "./past.js";

/**
 * @typedef {import("./past.js").Incident} Incident
 * @typedef {{title: string, measures: import("./past.js").Measure[], colour: string, format: (value: number) => string, least: number, steps: number[]}} Kind
 * @typedef {{data: (number | null)[][], marks: Incident[], from: number, now: number}} Content
 */

/** uPlot draws axes, steps and the cursor. Only pages with charts load it. The file is its release, plus an `export`. */
const LIBRARY = "./vendor/uPlot.js";
const HEIGHT = 150;
const DECIMAL = Array.from({ length: 30 }, (_, at) => [1, 2, 5][at % 3] * 10 ** Math.floor(at / 3));
const BINARY = Array.from({ length: 50 }, (_, at) => 2 ** at);

const count = (/** @type {number} */ value) => (value < 10_000 ? String(value) : `${Math.round(value / 1000)} k`);

/** @type {Kind[]} */
export const RESOURCES = [
  { title: "CPUs", measures: ["cpuMillis", "peakCpuMillis"], colour: "main", format: processors, least: 40, steps: DECIMAL },
  { title: "Memory", measures: ["memory", "peakMemory"], colour: "main", format: size, least: 2 ** 20, steps: BINARY },
];

/** @type {Kind[]} */
export const TRAFFIC = [
  { title: "Requests per 5 min", measures: ["requests"], colour: "good", format: count, least: 4, steps: DECIMAL },
  { title: "5xx errors per 5 min", measures: ["errors"], colour: "bad", format: count, least: 4, steps: DECIMAL },
];

/** The charts on the page, by title. @type {Map<string, {content: Content, plot?: any}>} */
const shown = new Map();

/** @param {Kind[]} kinds @param {Api.UsagePeriod[][]} series which are added up @param {Incident[]} marks @param {number} since in seconds */
export function charts(kinds, series, marks, since) {
  if (series.every((it) => it.length === 0)) return h("div", { key: "none", class: "empty" }, "No samples yet. Nodes take one every minute.");
  const now = Math.ceil(Date.now() / 1000);
  // The first hour of a project would be a sliver at the edge of a day.
  const from = Math.max(since, Math.min(now - 900, marks[0]?.first ?? now, ...series.map((it) => it[0]?.time ?? now)));
  return h("div", { key: "charts", class: "charts" }, kinds.map((kind) => {
    const content = { data: lines(series, kind.measures, from, now), marks, from, now };
    const chart = Object.assign(shown.get(kind.title) ?? {}, { content });
    shown.set(kind.title, chart);
    shown.get(kind.title)?.plot?.setData(content.data);
    const peaks = content.data[kind.measures.length].filter((it) => it !== null).map(Number);
    return h("figure", { key: kind.title },
      h("figcaption", null, h("strong", null, kind.title), h("span", { class: "dim" }, peaks.length === 0 ? "no samples yet" : `peak ${kind.format(Math.max(...peaks))}`)),
      h("div", { class: "plot", "aria-hidden": "true", mount: (/** @type {HTMLElement} */ place) => mount(place, kind, chart) }));
  }));
}

/** @param {HTMLElement} place @param {Kind} kind @param {{content: Content, plot?: any}} chart */
function mount(place, kind, chart) {
  const colour = (/** @type {string} */ name, alpha = "") => () => getComputedStyle(place).getPropertyValue(`--${name}`).trim() + alpha;
  const tip = place.appendChild(Object.assign(document.createElement("div"), { className: "tip" }));
  const drawMarks = (/** @type {any} */ plot) => {
    for (const { first, level } of chart.content.marks) {
      const [x, unit] = [Math.round(plot.valToPos(first, "x", true)), devicePixelRatio];
      plot.ctx.fillStyle = colour(level)();
      plot.ctx.fillRect(x, plot.bbox.top, unit, plot.bbox.height);
      plot.ctx.fillRect(x - 2 * unit, plot.bbox.top - 5 * unit, 5 * unit, 5 * unit);
    }
  };
  const explain = (/** @type {any} */ plot) => {
    const { data: [times, ...values], marks } = chart.content;
    const at = times.filter((time) => Number(time) <= plot.posToVal(plot.cursor.left, "x")).length - 1;
    const value = values[0][at] === null ? "no samples" : values.map((it) => kind.format(Number(it[at]))).join(", peak ");
    const near = marks.filter((it) => Math.abs(plot.valToPos(it.first, "x") - plot.cursor.left) < 6).slice(-3);
    tip.textContent = plot.cursor.left < 0 || at < 0 ? ""
      : [`${clock(Number(times[at]))} ${value}`, ...near.map((it) => `${clock(it.first)} ${it.subject}: ${word(it.type)}`)].join("\n");
  };
  const resizes = new ResizeObserver(() => chart.plot?.setSize({ width: place.clientWidth, height: HEIGHT }));
  import(LIBRARY).then(({ default: Plot }) => {
    if (!place.isConnected) return;
    const axis = (/** @type {(value: number) => string} */ format) =>
      ({ stroke: colour("dim"), grid: { stroke: colour("soft"), width: 1 }, ticks: { show: false }, values: (/** @type {any} */ _, /** @type {number[]} */ all) => all.map(format) });
    const line = { paths: Plot.paths.stepped({ align: 1, alignGaps: 1 }), points: { show: false } };
    chart.plot = new Plot({
      width: place.clientWidth, height: HEIGHT, padding: [10, 16, 0, 0], legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false }, sync: { key: "page" } },
      scales: {
        x: { range: () => [chart.content.from, chart.content.now + 1] },
        y: { range: (/** @type {number[]} */ ...[, , most]) => [0, Math.max(kind.least, most * 1.15)] },
      },
      axes: [{ ...axis(clock), size: 24, space: 70 }, { ...axis(kind.format), size: 58, incrs: kind.steps }],
      series: [{}, { ...line, stroke: colour(kind.colour), fill: colour(kind.colour, "26"), width: 2 }, { ...line, stroke: colour(kind.colour, "80"), dash: [3, 3] }].slice(0, kind.measures.length + 1),
      hooks: { draw: [drawMarks], setCursor: [explain] },
    }, chart.content.data, place);
    resizes.observe(place);
  }, () => (tip.textContent = "The chart could not be loaded. Reload the page."));
  return () => {
    resizes.disconnect();
    chart.plot?.destroy();
    chart.plot = undefined;
  };
}
