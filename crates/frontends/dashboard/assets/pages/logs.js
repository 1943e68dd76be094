// The logs of all replicas of a workload or a project, merged in timestamp order.

import { h } from "../dom.js";
import { LogReader, MAX_SOURCES } from "../log_reader.js";
import { fullName, shortName } from "../model.js";
import { button, check, choose, find, select, stepLabel } from "../parts.js";
import { prose } from "../prose.js";
import { atNode, session } from "../session.js";
import { changed, stream } from "../store.js";
import { allJobs } from "./jobs.js";

/**
 * @typedef {object} LogSource
 * @property {string} name
 * @property {string} group
 * @property {Api.ReplicaStatus[]} replicas
 * @property {boolean} [isProject] whether the lines name their replicas as their project does
 * @property {[string, number]} [run] the job and number of a run
 * @property {number} tail the total number of lines to begin with
 */

const WORKLOAD_TAIL = 2000;

/** @type {Record<string, [title: string, seconds: number]>} */
const PERIODS = {
  "": ["latest lines", 0],
  "5m": ["5 min", 300],
  "15m": ["15 min", 900],
  "1h": ["1 h", 3600],
  "24h": ["24 h", 86_400],
};

/** @type {LogReader | null} */
let reader = null;
/** The element that shows the lines. @type {HTMLElement | null} */
let element = null;
/** The text for which all retained logs are searched, if any. */
let searched = "";

/** @param {import("../address.js").Address} address @param {import("../model.js").Workload} work */
export const logs = ({ query }, work) => logPanel(query, {
  name: `${work.shown.group}-${work.shown.name}`,
  group: work.group,
  replicas: work.replicas,
  run: chosenRun(query, work),
  tail: WORKLOAD_TAIL,
});

/** @param {Record<string, string>} query @param {LogSource} source */
export function logPanel(query, source) {
  const { find: text = "", only, wrap, times = "1" } = query;
  // A result answers only the text that was searched for.
  if (text !== searched) searched = "";

  const current = element && update(element, query, source);
  current?.view.search(text, only === "1");

  const isSingle = source.replicas.length < 2 || Boolean(chosenReplica(query, source));
  const looks = [wrap === "1" && "wrap", times !== "1" && "timeless", isSingle && "single"];
  // Without a key, a row that appears above would take over this element.
  return h(
    "div",
    { key: "logs", class: "logs" },
    filters(query, source, current),
    searched && current && searchStatus(current),
    h("div", {
      "key": "log",
      "class": ["log", ...looks.filter(Boolean)].join(" "),
      "role": "log",
      "aria-label": "Log lines",
      "aria-live": "off",
      "tabindex": "0",
      mount,
    }),
    h("div", { key: "foot", class: "foot", role: "status" }, current && footer(current.view)),
  );
}

/** @param {HTMLElement} place */
function mount(place) {
  const page = location.pathname;
  element = place;
  changed();

  return () => {
    element = null;
    reader?.pause();
    // The page also gives way while it resynchronizes, or while a restarted `smrctl dashboard`
    // awaits its new link. The log then continues.
    const isDismissed = stream.refused && (atNode || stream.refused.code === "forbidden");
    if (location.pathname === page && !isDismissed) return;
    reader = null;
    searched = "";
  };
}

/** @param {Api.ReplicaStatus} replica */
const label = (replica) => stepLabel(replica.key) || shortName(replica);

/** @param {Record<string, string>} query @param {LogSource} source */
const chosenReplica = ({ r }, { replicas }) => replicas.find((it) => fullName(it) === r);

/**
 * Returns the reader of the selected log, which is a new one if the selection has changed.
 * @param {HTMLElement} place
 * @param {Record<string, string>} query
 * @param {LogSource} source
 */
function update(place, query, source) {
  const { r = "", since = "" } = query;
  const { name, replicas, run, tail } = source;
  const chosen = chosenReplica(query, source);
  const shown = chosen ? [chosen] : replicas.slice(0, MAX_SOURCES);

  const key = JSON.stringify([session.context, session.user, name, r, since, run, searched]);
  if (reader?.key !== key) {
    const seconds = PERIODS[since]?.[1];
    const start = seconds
      ? { since: Math.floor(Date.now() / 1000) - seconds }
      : { tail: Math.ceil(tail / Math.max(1, shown.length)) };
    const range = searched ? { find: searched } : start;
    reader?.pause();
    reader = new LogReader(key, { ...range, run, follow: !searched });
  }
  if (reader.view.place !== place) reader.view.attach(place);
  if (source.isProject) {
    for (const it of replicas) reader.view.labels.set(fullName(it), label(it));
  }

  // A service stands for its future replicas too, so a scale does not interrupt its log.
  const isWhole = !chosen && shown.length === replicas.length;
  const parts = shown.map(({ key: it }) => [it.group, it.name, ...isWhole ? [] : [it.index]]);
  const paths = parts.map((it) => it.join("/"));
  // The log of a chosen replica stays its own after the replica has been removed.
  reader.read(r && !chosen && reader.request.of.length > 0 ? reader.request.of : paths);
  return reader;
}

/**
 * @param {Record<string, string>} query
 * @param {LogSource} source
 * @param {LogReader | null} current
 */
function filters(query, { name, replicas, run }, current) {
  const { find: text = "", only, since = "", r = "", wrap, times = "1" } = query;
  const all = replicas.length > MAX_SOURCES ? `first ${MAX_SOURCES}` : `all ${replicas.length}`;
  /** @type {[string, string][]} */
  const names = replicas.map((it) => [fullName(it), label(it)]);
  /** @type {[string, string][]} */
  const periods = Object.entries(PERIODS).map(([key, [title]]) => [key, title]);

  // The nodes also search the ends of long lines, which the page does not get.
  const count = searched ? current?.view.outputCount : current?.view.found;
  const found = text && `${count ?? 0} found${searched ? "" : " in these lines"}`;
  const onchange = () => choose({ times: times === "1" ? "0" : "1" });
  const timestamps = h("input", { type: "checkbox", checked: times === "1", onchange });
  return h(
    "div",
    { class: "filters" },
    run && h("strong", null, `Run ${run[1]}`, run[0] !== "-" && ` of ${run[0]}`),
    find(text, "Search logs"),
    found && h("span", { class: "dim", role: "status" }, found),
    check("Only matches", "only", only === "1"),
    (names.length > 1 || r) && select("Replica", "r", r, [["", all], ...names]),
    select("Since", "since", since, periods),
    h("label", { class: "check" }, timestamps, "Timestamps"),
    check("Wrap", "wrap", wrap === "1"),
    button("Download", () => download(`${name}.log`, current?.view.text ?? "")),
    text && !searched && button("Search further back", () => search(text)),
  );
}

/** @param {string} text nothing returns to the live log */
function search(text) {
  searched = text;
  changed();
}

/** @param {LogReader} current */
function searchStatus({ isDone, view }) {
  const isComplete = !view.hasGap && view.outages.size === 0;
  const result = isComplete ? "Search complete. " : "Search incomplete: lines are missing. ";
  const back = button("Back to live logs", () => search(""));
  return h("p", { class: "notice" }, isDone ? result : "Searching all retained logs... ", back);
}

/** @param {import("../log.js").LogView} view */
function footer(view) {
  const jump = view.unseen ? `${view.unseen} new lines: follow` : "Jump to end";
  return [
    // The line that marks an outage scrolls out of sight while other nodes write.
    [...view.outages.values()].map((it) => h("strong", { class: "bad" }, prose(it.text), ". ")),
    view.dropped > 0 && `Only the last ${view.lines.length} lines are shown. `,
    !view.follows && button(jump, () => view.toEnd()),
    view.lines.length === 0 && !searched && "No log output yet.",
  ];
}

/** @param {string} name @param {string} text */
function download(name, text) {
  const anchor = document.createElement("a");
  anchor.href = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
  anchor.download = name;
  anchor.click();
  URL.revokeObjectURL(anchor.href);
}

/**
 * Returns the job and number of the run to show. A scheduled workload has only the logs of runs.
 * @param {Record<string, string>} query
 * @param {import("../model.js").Workload} work
 * @returns {[string, number] | undefined}
 */
function chosenRun({ job = "-", run }, work) {
  const isOwn = (/** @type {{group: string, name: string, job: string}} */ it) =>
    `${it.group}/${it.name}` === work.key && it.job === job;
  const isScheduled = work.object?.definition.spec.schedule;
  const number = parseInt(run) || (isScheduled && allJobs().find(isOwn)?.last?.number);
  return number > 0 ? [job, number] : undefined;
}
