// Turns a day of usage and events into the lines of charts and a list of incidents. Pure functions.

/**
 * @typedef {Exclude<keyof Api.UsagePeriod, "time">} Measure
 * @typedef {{first: number, last: number, count: number, level: import("./model.js").Level, type: string, subject: string, text: string}} Incident
 */

/** Seconds that one value stands for. */
const PERIOD = 300;

const TROUBLE = ["dead", "backoff", "daemon_failure", "out_of_memory", "node_down", "port_taken", "job_lost", "job_missed", "operation_lost",
  "operation_missed", "rollout_paused", "rollout_rolled_back", "volume_deleted", "volume_failover", "git_invalid", "definitions_invalid"];

/** The events, besides failures, that may explain one. */
const CHANGES = ["applied", "changed", "deleted", "stop_requested", "start_requested", "restart_requested", "node_started", "node_changed", "node_removed"];

/** Formats a time of day. @param {number} seconds */
export const clock = (seconds) => new Date(seconds * 1000).toTimeString().slice(0, 5);

/** @param {string} type */
export const isTrouble = (type) => type.endsWith("failed") || TROUBLE.includes(type);

/**
 * Adds up series. Returns the times, and the values of each measure, which are null where nothing was sampled.
 * @param {Api.UsagePeriod[][]} series @param {Measure[]} measures @param {number} from @param {number} now in seconds
 */
export function lines(series, measures, from, now) {
  const start = Math.floor(from / PERIOD);
  const times = Array.from({ length: Math.floor(now / PERIOD) - start + 1 }, (_, at) => (start + at) * PERIOD);
  const values = measures.map((measure) => {
    const sums = times.map(() => /** @type {number | null} */ (null));
    for (const period of series.flat()) {
      const at = period.time / PERIOD - start;
      // A period can have requests before its first sample.
      if (at in sums && (period.memory > 0 || measure === "requests" || measure === "errors")) sums[at] = (sums[at] ?? 0) + period[measure];
    }
    // A step needs an end.
    return [...sums, sums[sums.length - 1]];
  });
  return [[...times, now + 1], ...values];
}

/** Returns an incident for each failure or change. @param {Api.Event[]} events @param {(event: Api.Event) => string} subjectOf @returns {Incident[]} */
export const incidents = (events, subjectOf) => events
  // Each backoff repeats the `dead` before it. A replica is `deleted` without a message when it moves.
  .filter(({ type, message }) => type !== "backoff" && (type !== "deleted" || message) && (isTrouble(type) || CHANGES.includes(type)))
  .map((event) => {
    const time = Date.parse(event.time) / 1000;
    const level = event.type.startsWith("node_") ? "warn" : isTrouble(event.type) ? "bad" : "busy";
    return { first: time, last: time, count: 1, level, type: event.type, subject: subjectOf(event), text: event.type === "node_started" ? "smr started, perhaps after a reboot" : event.message ?? "" };
  });

/** Returns one incident for all errors of a service, if it had any. @param {string} subject @param {Api.UsagePeriod[]} periods @param {number} now @returns {Incident[]} */
export function serverErrors(subject, periods, now) {
  const bad = periods.filter((it) => it.errors > 0);
  if (bad.length === 0) return [];
  const sum = (/** @type {Measure} */ measure) => bad.reduce((all, it) => all + it[measure], 0);
  const [first, last] = [bad[0].time, bad[bad.length - 1].time + PERIOD];
  const text = `${sum("errors")} of ${sum("requests")} requests got a 5xx status, between ${clock(first)} and ${clock(last)}`;
  // Listed at the end of their first period, errors follow the release that caused them.
  return [{ first: Math.min(now, first + PERIOD), last, count: 1, level: "bad", type: "errors", subject, text }];
}

/** Merges repeated failures and the parts of one change, and puts the newest first. @param {Incident[]} all oldest first */
export function condensed(all) {
  /** @type {Map<string, Incident>} */
  const merged = new Map();
  all.forEach((it, at) => {
    // The messages of runs differ in their numbers.
    const key = it.level === "bad" ? [it.subject, it.type, it.type === "dead" && it.text].join() : it.level === "busy" ? [it.type, it.text, Math.floor(it.first)].join() : String(at);
    const known = merged.get(key);
    merged.set(key, !known ? it : it.level === "bad" ? { ...it, first: known.first, count: known.count + 1 } : { ...it, subject: `${known.subject}, ${it.subject}` });
  });
  return [...merged.values()].sort((one, other) => other.first - one.first);
}
