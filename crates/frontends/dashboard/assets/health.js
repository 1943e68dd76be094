// Adds the cluster's alerts and certificates to the problems that statuses show. Pure functions.
//
// Every alert results in a problem, so the pages never call a cluster healthy while `smrctl alerts` lists one.

import { levelOf, ranges, worst, worstFirst } from "./model.js";

/**
 * @typedef {import("./model.js").Need} Need @typedef {import("./model.js").Level} Level
 * @typedef {{problem?: {message: string} | null, receivers?: Api.AlertReceiver[] | null, notes?: string[] | null}} Polled
 * @typedef {{kind: string, group: string, name: string, title: string, index?: number, replica?: string}} Subject
 * @typedef {{alerts: Map<string, Api.Alert>, routes: Map<string, Api.RouteView>, replicas: Map<string, Api.ReplicaStatus>, receivers: Api.AlertReceiver[]}} Cluster
 */

/** States of alerts about something that still works. */
const WARNINGS = ["low", "drifted", "not renewed", "ends", "paused", "rolled_back"];

/** Returns why an empty list of problems would not prove health, or "". @param {boolean} isLive @param {Polled | undefined} alerts */
export function uncertainty(isLive, alerts) {
  if (!isLive) return "The data on this page may be out of date.";
  if (!alerts) return "Loading alerts...";
  return alerts.problem ? `Alerts cannot be loaded: ${alerts.problem.message}` : "";
}

/** @param {Api.Alert} alert @returns {{level: Level, state: string}} */
export function alertState({ object = "", state }) {
  // A plain "failed" would read as if the service were down.
  const part = object.startsWith("job/") ? `${object.match(/volume\.(\w+)$/)?.[1] ?? "job"} ` : "";
  return { level: WARNINGS.includes(state) ? "warn" : "bad", state: state === "ends" ? "expiring" : part + state };
}

/** Returns what an alert is about. The kind is "alerts" if that has no page. @param {Api.Alert} alert @returns {Subject} */
export function subjectOf({ object, node }) {
  const [type, group = "", name = ""] = object.split("/");
  const [, base, index] = name.slice(group.length + 1).match(/^(.+)-(\d+)$/) ?? [];
  if (type === "containers" && base) return { kind: type, group, name: base, title: `replica ${index}`, index: Number(index), replica: name };
  if (["rollout", "data", "job", "guard"].includes(type)) return { kind: "containers", group, name, title: type };
  if (type === "gitops") return { kind: type, group, name, title: "" };
  if (type === "route") return { kind: "routes", group: "", name: group, title: "" };
  if (node && ["node", "disk", "certificate"].includes(type)) return { kind: "nodes", group: "", name: node, title: type === "node" ? "" : type };
  return { kind: "alerts", group: "", name: object === "certificate/authority" ? "Cluster CA" : object, title: "" };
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

/**
 * Adds problems for certificates, for failing receivers, and for each alert that no other problem shows. Worst first.
 * @param {Need[]} found the problems that statuses show @param {Cluster} cluster @param {number} now
 * @returns {Need[]}
 */
export function withAlerts(found, { alerts, routes, replicas, receivers }, now) {
  /** The workloads that serve each host. @type {Map<string, string[]>} */
  const servers = new Map();
  for (const { host, object } of routes.values()) servers.set(host, [...(servers.get(host) ?? []), `${object.group}/${object.name}`]);
  const all = [...found];
  for (const [host, certificate] of new Map([...routes.values()].map((route) => [route.host, route.certificate]))) {
    const alert = alerts.get(`route/${host}`);
    const state = certificate && certificateState(certificate, alert, now);
    if (state?.level !== "bad" && state?.level !== "warn") continue;
    all.push({ ...state, key: `route ${host}`, kind: "routes", group: "", name: host, title: "", since: alert?.since ?? "", count: 0, workloads: servers.get(host) });
  }
  /** The states that are already shown, by subject. @type {Map<string, string[]>} */
  const shown = new Map();
  const idOf = (/** @type {Subject} */ { kind, group, name }) => `${kind} ${group}/${name}`;
  for (const need of all) shown.set(idOf(need), [...(shown.get(idOf(need)) ?? []), need.state]);
  /** Alerts of replicas with the same state are one problem. @type {Map<string, {need: Need, indexes: number[]}>} */
  const added = new Map();
  for (const alert of alerts.values()) {
    const { index, ...subject } = subjectOf(alert);
    const status = replicas.get(`${subject.group}/${subject.replica}`);
    const level = status && levelOf(status, now);
    if (status ? level === "bad" : isShown(alert, shown.get(idOf(subject)) ?? [])) continue;
    const key = `alert ${index === undefined ? alert.object : `${idOf(subject)} ${alert.state} ${level}`}`;
    const entry = added.get(key) ?? { indexes: /** @type {number[]} */ ([]), need: {
      ...subject, ...alertState(alert), key, text: alert.reason ?? "", since: alert.since, count: 0,
      workloads: subject.kind === "containers" ? [`${subject.group}/${subject.name}`] : subject.kind === "routes" ? servers.get(subject.name) : [],
      ...(level === "good" && { level: /** @type {Level} */ ("warn"), note: "Not failing now. The alert resolves after a quiet period." }),
    } };
    if (index !== undefined) entry.indexes.push(index);
    added.set(key, entry);
  }
  for (const { need, indexes } of added.values()) {
    all.push(indexes.length > 1 ? { ...need, title: `replicas ${ranges(indexes.sort((one, other) => one - other))}` } : need);
  }
  for (const { name, error } of receivers) {
    if (error) all.push({ key: `receiver ${name}`, level: "warn", state: "not notified", kind: "alerts", group: "", name, title: "alert receiver", text: error, since: "", count: 0 });
  }
  return all.sort(worstFirst);
}

/** Returns whether one of the problems of an alert's subject is that of the alert. @param {Api.Alert} alert @param {string[]} states */
function isShown({ object, state }, states) {
  const [type] = object.split("/");
  if (type === "disk") return states.includes(`disk ${state}`);
  // The replicas of a failing rollout keep changing their state.
  if (type === "rollout" && !["paused", "rolling_back", "rolled_back"].includes(state)) return states.some((it) => it !== "paused");
  return type === "route" || type === "gitops" ? states.length > 0 : states.includes(state);
}

/**
 * Gives each workload the worst of its alerts and certificate problems, if that is worse than its replicas.
 * @param {import("./model.js").Workload[]} all @param {Need[]} found worst first
 */
export function withNeeds(all, found) {
  const byWorkload = new Map([...found].reverse().flatMap((need) => (need.workloads ?? []).map((key) => /** @type {[string, Need]} */ ([key, need]))));
  return all.map((work) => {
    const need = byWorkload.get(work.key);
    return need && worst([work.level, need.level]) !== work.level ? { ...work, level: need.level, need } : work;
  });
}

/** Describes an alert's delivery to one receiver. @param {Api.Alert} alert @param {Api.AlertReceiver} receiver @returns {{level: Level, state: string}} */
export function delivery(alert, { name, error }) {
  const state = alert.told?.[name]?.state;
  if (state === "begin") return { level: "good", state: "sent" };
  return error ? { level: "bad", state: "failing" } : { level: "busy", state: state === "sending" ? "sending" : "queued" };
}
