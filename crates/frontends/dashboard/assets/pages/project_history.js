// The last day of a project: charts of its usage, and its failures and changes.

import { RESOURCES, TRAFFIC, charts } from "../charts.js";
import { h } from "../dom.js";
import { answered, button, choose, nameList, nothing, pill, select, stepLabel } from "../parts.js";
import { clock, condensed, incidents, serverErrors } from "../past.js";
import { prose } from "../prose.js";
import { ask, every, lists } from "../store.js";
import { shownSubject } from "./events.js";

/**
 * @typedef {import("../model.js").Workload} Workload
 * @typedef {import("../past.js").Incident} Incident
 */

/** Numbers of incidents shown before the user asks for all. Neither kind must hide the other. */
const LIMITS = { failures: 12, changes: 3 };

const LEGEND = [["busy", "change"], ["bad", "failure"], ["warn", "node"]];

/** @param {{group: string, name: string}} shown */
const label = (shown) => stepLabel(shown) || shown.name;

/**
 * @param {string} name
 * @param {Workload[]} all
 * @param {Record<string, string>} query
 */
export function projectHistory(name, all, { service = "", hours = "24", more }) {
  const works = all.filter((work) => !service || work.shown.name === service);
  const now = Date.now() / 1000;
  const since = now - Math.min(24, Math.max(1, Number(hours) || 24)) * 3600;
  const subjects = new Set(all.map((work) => (work.group === name ? name : work.key)));
  const usage = ask(`usage/past?of=${[...subjects].map(encodeURIComponent)}`, every(30));
  /** @type {Record<string, Api.UsagePeriod[]>} */
  const periods = usage.data?.series ?? {};
  const series = works.map(({ key }) => (periods[key] ?? []).filter((it) => it.time + 300 > since));
  const marks = incidents(events(name, service, since), (it) => label(shownSubject(it)));
  const errors = works.flatMap((work, at) => serverErrors(work.shown.name, series[at], now));
  const hasRoutes = works.some((work) => work.object?.definition.spec.routes);
  return h(
    "section",
    { key: "past" },
    heading(all, service, hours),
    answered(usage, (/** @type {Api.PastUsage} */ { silent }) => [
      silent.length > 0 && h(
        "p",
        { class: "notice" },
        `Without the samples of ${silent.map((it) => it.node).join(", ")}: no response.`,
      ),
      charts(hasRoutes ? [...RESOURCES, ...TRAFFIC] : RESOURCES, series, marks, since),
    ]),
    h("h2", null, "What happened"),
    incidentList(condensed([...marks, ...errors]), Boolean(more)),
  );
}

/**
 * @param {Workload[]} works
 * @param {string} service
 * @param {string} hours
 */
function heading(works, service, hours) {
  /** @type {[string, string][]} */
  const services = works.map(({ shown }) => [shown.name, label(shown)]);
  const legend = LEGEND.map(([level, text]) => [h("i", { class: level }), text]);
  return h(
    "div",
    { class: "title section" },
    h("h2", null, "Usage"),
    h("span", { class: "legend" }, legend),
    h(
      "div",
      { class: "buttons" },
      works.length > 1 && select("Service", "service", service, [["", "all"], ...services]),
      select("Last", "hours", hours, [["1", "1 h"], ["6", "6 h"], ["24", "24 h"]]),
    ),
  );
}

/**
 * Returns the events of a project, or of one service, and those of the nodes.
 * @param {string} project
 * @param {string} service
 * @param {number} since in seconds
 */
function events(project, service, since) {
  const stored = ask(`events?brief=true&since=${(every(3600) - 24) * 3600}`, every(300)).data;
  const newer = [...lists.events.values()]
    .filter((it) => (it.revision ?? 0) > (stored?.revision ?? 0));
  /** @type {Api.Event[]} */
  const all = [...(stored?.items ?? []), ...newer];
  return all.filter((event) => {
    if (Date.parse(event.time) / 1000 <= since) return false;
    if (event.type.startsWith("node_")) return true;
    const { group, name } = shownSubject(event);
    return group === project && (!service || name === service);
  });
}

/**
 * @param {Incident[]} all
 * @param {boolean} showsAll
 */
function incidentList(all, showsAll) {
  if (all.length === 0) return nothing(0, "failures or changes in this time");
  const first = new Set([
    ...all.filter((it) => it.level !== "busy").slice(0, LIMITS.failures),
    ...all.filter((it) => it.level === "busy").slice(0, LIMITS.changes),
  ]);
  const shown = all.filter((it) => showsAll || first.has(it));
  return [
    h("div", { class: "events incidents" }, shown.map(incidentLine)),
    shown.length < all.length &&
      h("p", null, button(`Show all ${all.length}`, () => choose({ more: "1" }))),
  ];
}

/** @param {Incident} incident */
function incidentLine({ first, last, count, level, type, subject, text }) {
  const repeats = ` (${count} times, until ${clock(last)})`;
  return h(
    "div",
    { class: "event" },
    h("span", { class: "dim" }, clock(first)),
    pill(level, type),
    h("span", { class: "about" }, nameList(subject.split(", "))),
    h("span", { class: "message" }, prose(text), count > 1 && h("span", { class: "dim" }, repeats)),
  );
}
