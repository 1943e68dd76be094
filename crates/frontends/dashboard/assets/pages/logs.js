// The logs of all replicas of a workload or a project, merged in timestamp order.

import { h } from "../dom.js";
import { LogView } from "../log.js";
import { fullName, shortName } from "../model.js";
import { button, check, choose, find, select } from "../parts.js";
import { changed, readLogs } from "../store.js";
import { allJobs } from "./jobs.js";

/** Total number of lines loaded initially. */
const FIRST = 2000;
/** Maximum number of replicas whose logs are read at once. */
const MOST = 50;

/** @type {LogView | null} */
let view = null;
let reads = 0;
let asked = "";
let shown = "";
let searched = false;
let done = false;

/** @param {import("../address.js").Address} address @param {import("../model.js").Workload} work */
export const logs = ({ query }, work) =>
  logPanel(query, { name: `${work.shown.group}-${work.shown.name}`, group: work.group, replicas: work.replicas, run: chosenRun(query, work), tail: FIRST });

/**
 * @typedef {{name: string, group: string, replicas: Api.ReplicaStatus[], run?: [string, number], tail: number}} LogSource
 * @param {Record<string, string>} query @param {LogSource} source
 */
export function logPanel(query, source) {
  const { find: text = "", only = "", since = "", r = "", wrap = "", times = "1" } = query;
  const names = source.replicas.map(fullName);
  const chosen = names.includes(r) ? [r] : names.slice(0, MOST);
  const { run } = source;
  const now = view;
  if (now) {
    const wanted = JSON.stringify([source.name, chosen, since, run]);
    if (wanted !== asked) {
      asked = wanted;
      read(now, source, chosen, since);
    }
    const filter = JSON.stringify([text, only]);
    if (filter !== shown) {
      shown = filter;
      now.search(text, only === "1");
    }
  }
  const search = () => now && read(now, source, chosen, "", text);
  const save = () => {
    const anchor = document.createElement("a");
    anchor.href = URL.createObjectURL(new Blob([now?.text ?? ""], { type: "text/plain" }));
    anchor.download = `${source.name}.log`;
    anchor.click();
    URL.revokeObjectURL(anchor.href);
  };
  /** @type {[string, string][]} */
  const replicas = [["", names.length > MOST ? `first ${MOST}` : names.length > 1 ? `all ${names.length}` : names[0] ?? "none"], ...source.replicas.map((status) => /** @type {[string, string]} */ ([fullName(status), shortName(status)]))];
  // Without a key, a row that appears above would take over this element, and the log would lose its position and notes.
  return h("div", { key: "logs", class: "logs" },
    h("div", { class: "filters" },
      run && h("strong", null, `Run ${run[1]}`, run[0] !== "-" && ` of ${run[0]}`),
      find(text, "Search logs"),
      text && h("span", { class: "dim", role: "status" }, `${now?.found ?? 0} found`),
      check("Only matches", "only", only === "1"),
      names.length > 1 && select("Replica", "r", r, replicas),
      select("Since", "since", since, [["", "latest lines"], ["5m", "5 min"], ["15m", "15 min"], ["1h", "1 h"], ["24h", "24 h"]]),
      h("label", { class: "check" }, h("input", { type: "checkbox", checked: times === "1", onchange: (/** @type {any} */ event) => choose({ times: event.target.checked ? "1" : "0" }) }), "Timestamps"),
      check("Wrap", "wrap", wrap === "1"),
      button("Download", save),
      text && !searched && button("Search further back", search)),
    searched && h("p", { class: "notice" }, done ? "Search complete. " : "Searching all retained logs... ", button("Back to live logs", () => { asked = ""; searched = false; changed(); })),
    h("div", { key: "log", class: `log ${wrap === "1" ? "wrap" : ""} ${times === "1" ? "" : "timeless"} ${chosen.length > 1 ? "" : "single"}`, role: "log", "aria-label": "Log lines", "aria-live": "off", tabindex: "0", mount: (/** @type {HTMLElement} */ place) => {
      view = new LogView(place, changed);
      asked = shown = "";
      changed();
      return () => {
        view = null;
        readLogs(null);
      };
    } }),
    h("div", { class: "foot", role: "status" },
      now && now.dropped > 0 && `${now.dropped} lines were dropped because they arrived too quickly. `,
      now && !now.follows && button(now.unseen ? `${now.unseen} new lines: follow` : "Jump to end", () => { now.toEnd(); }),
      now && now.lines.length === 0 && "No log output yet."));
}

/**
 * Returns the job and number of the run to show. A scheduled workload has no log but that of its runs.
 * @param {Record<string, string>} query @param {import("../model.js").Workload} work @returns {[string, number] | undefined}
 */
function chosenRun({ job = "-", run }, work) {
  const last = () => allJobs().find((it) => `${it.group}/${it.name}` === work.key && it.job === job)?.last?.number;
  const number = parseInt(run) || (work.object?.definition.spec.schedule && last());
  return number > 0 ? [job, number] : undefined;
}

/**
 * @param {LogView} now @param {LogSource} source @param {string[]} replicas @param {string} since
 * @param {string} [find] read all lines that match this pattern
 */
function read(now, { group, run, tail }, replicas, since, find) {
  now.clear();
  searched = find !== undefined;
  done = false;
  const units = { m: 60, h: 3600 };
  const seconds = since ? parseInt(since) * units[/** @type {"m"} */ (since.slice(-1))] : 0;
  const wanted = {
    id: ++reads, group, replicas, run, find, follow: !searched,
    since: seconds ? Math.floor(Date.now() / 1000) - seconds : undefined,
    tail: searched || seconds ? undefined : Math.ceil(tail / Math.max(1, replicas.length)),
  };
  // A reconnect sends the log again, and clearing the view would lose its position. Skip the lines that it has.
  /** @type {Set<string>} */
  let known = new Set();
  const remember = () => (known = new Set(now.lines.map(({ time, replica }) => time + replica)));
  readLogs(wanted, (batch) => {
    done = batch.done;
    const lines = batch.lines.filter((/** @type {[string, string]} */ [time, replica]) => !known.has(time + replica));
    if (lines.length || batch.dropped) now.add(lines, batch.dropped);
    else changed();
  }, remember);
}
