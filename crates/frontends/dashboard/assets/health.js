// Prepares the cluster's problems and alerts for display. Pure functions.
//
// The list of problems is that of `smrctl status`. Nothing here adds to it, or leaves one out.

import { ranges, worstFirst } from "./model.js";

/**
 * @typedef {import("./model.js").Need} Need @typedef {import("./model.js").Level} Level
 * @typedef {{problem?: {message: string} | null, receivers?: Api.AlertReceiver[] | null, notes?: string[] | null, unnotified?: string | null,
 *   unreleasedVariables?: string[] | null}} Polled
 * @typedef {{kind: string, group: string, name: string, title: string, replica?: string, job?: string}} Subject
 *   What a problem is about, from `subject.rs`. The kind is "alerts" if that has no page.
 * @typedef {Api.Alert & {subject: Subject, standing: import("./model.js").Standing}} Alert
 */

/** Returns why an empty list of problems would not prove health, or "". @param {boolean} isLive @param {Polled | undefined} problems */
export function uncertainty(isLive, problems) {
  if (!isLive) return "The data on this page may be out of date.";
  if (!problems) return "Loading problems...";
  return problems.problem ? `Problems cannot be loaded: ${problems.problem.message}` : "";
}

/**
 * Describes the certificate of a route. Only the leader decides that one expires too soon, with an alert.
 * @param {Api.RouteCertificate} certificate @param {Api.Alert | undefined} alert of its host @param {number} now
 * @returns {{level: Level, state: string, text: string}}
 */
export function certificateState({ source, notAfter, problem }, alert, now) {
  const why = problem && `${problem.message}${problem.nextTry ? `; next try ${new Date(problem.nextTry).toLocaleString()}` : ""}`;
  if (!notAfter) return why ? { level: "bad", state: "no certificate", text: why } : { level: "busy", state: "pending", text: "" };
  const origin = { internal: " (cluster CA)", certkey: " (certkey)", acme: "" }[source] ?? "";
  const text = `until ${notAfter.slice(0, 10)}${origin}${why ? `; renewal failed: ${why}` : ""}`;
  if (Date.parse(notAfter) < now) return { level: "bad", state: "expired", text: `was valid ${text}` };
  if (alert?.state === "ends") return { level: "warn", state: "expiring", text: `valid ${text}` };
  return why ? { level: "warn", state: "not renewed", text: `valid ${text}` } : { level: "good", state: "valid", text };
}

/** Returns the problems as the pages show them, worst first. @param {Iterable<Alert>} problems @returns {Need[]} */
export function needs(problems) {
  return [...problems].map((problem) => {
    const { subject, standing: { level, state } } = problem;
    const { kind, group, name } = subject;
    const keys = problem.replicas ?? [];
    const own = keys.filter((key) => key.group === group && key.name === name).map((key) => key.index);
    const replica = subject.replica ?? (kind === "containers" && own.length > 0 ? `${group}-${name}-${own[0]}` : undefined);
    return {
      ...subject, level, state, replica, key: problem.object, text: problem.reason ?? "", help: problem.help, since: problem.since,
      title: subject.replica && own.length > 1 ? `replicas ${ranges(own)}` : subject.title,
      // An alert that has yet to resolve names only the subject.
      workloads: problem.services ?? (kind === "containers" ? [`${group}/${name}`] : []),
    };
  }).sort(worstFirst);
}

/** Describes an alert's delivery to one receiver. @param {Api.Alert} alert @param {Api.AlertReceiver} receiver @returns {{level: Level, state: string}} */
export function delivery(alert, { name, error }) {
  const state = alert.told?.[name]?.state;
  if (state === "begin") return { level: "good", state: "sent" };
  return error ? { level: "bad", state: "failing" } : { level: "busy", state: state === "sending" ? "sending" : "queued" };
}
