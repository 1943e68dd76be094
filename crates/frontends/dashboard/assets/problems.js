// A problem from the cluster's list, with the actions that help with it.

import { goToLastGood, renewButton, rollout } from "./actions.js";
import { h } from "./dom.js";
import { plain } from "./log.js";
import { allJobs, runLogs } from "./pages/jobs.js";
import { ago, button, choose, command, link, pill, subjectLink, to } from "./parts.js";
import { prose } from "./prose.js";
import { lastLinesPath, may } from "./session.js";
import { ask, lists } from "./store.js";
import { why } from "./why.js";

/**
 * @typedef {import("./model.js").Need} Need
 * @typedef {import("./app.js").Known} Known
 */

/**
 * @param {Need} need
 * @param {Known} known
 * @param {string} [explained] the key of the problem whose placement is explained
 */
export function needRow(need, known, explained) {
  const { kind, group, name, replica } = need;
  const status = lists.replicas.get(`${group}/${replica}`);
  const isExplained = explained === need.key;
  const duration = need.since && [h("span", { class: "unseen" }, "for "), ago(need.since)];
  return h(
    "article",
    { key: need.key, class: `need ${need.level}` },
    h("div", { class: "state" }, pill(need.level, need.state)),
    h(
      "div",
      { class: "what" },
      h("div", null, subjectLink(need)),
      h("p", null, prose(need.text)),
      status && lastLines(status),
      !status && need.help && kind !== "routes" && command(need.help),
    ),
    h("div", { class: "when" }, duration),
    h("div", { class: "buttons" }, views(need, status, isExplained), actions(need, status, known)),
    isExplained && status &&
      h("div", { class: "below" }, why(group, replica ?? name, status.since)),
  );
}

/**
 * Renders the end of a crashed container's log. The problem stands without it, so a failed request
 * shows nothing.
 * @param {Api.ReplicaStatus} status
 */
function lastLines({ key, restarts, exitCode, nodeDown }) {
  if (nodeDown || (!restarts && exitCode === undefined)) return null;
  /** @type {string[]} */
  const lines = ask(lastLinesPath(key), `${restarts} ${exitCode}`).data ?? [];
  const attributes = { "class": "output", "tabindex": "0", "aria-label": "Last log lines" };
  return lines.length > 0 && h("pre", attributes, lines.map(plain).join("\n"));
}

/** Renders the link to the log of a job's failed run. @param {Need} need */
function jobLogs({ group, name, job }) {
  const found = allJobs().find((it) => it.group === group && it.name === name && it.job === job);
  const run = found?.problem ?? found?.last;
  return found && run && runLogs(found, run);
}

/**
 * Renders the links that lead to the cause.
 * @param {Need} need
 * @param {Api.ReplicaStatus | undefined} status
 * @param {boolean} isExplained
 */
function views(need, status, isExplained) {
  const { key, kind, group, name, replica, title } = need;
  const hasLogs = status &&
    (status.startedAt || (status.restarts ?? 0) > 0 || status.exitCode !== undefined);
  const logs = to("containers", group, name, "logs");
  const onclick = () => choose({ why: isExplained ? "" : key });
  return [
    hasLogs && link(`${logs}?r=${encodeURIComponent(replica ?? "")}`, "Logs"),
    title === "site" && link(logs, "Logs"),
    need.job && jobLogs(need),
    status && !status.node &&
      h("button", { type: "button", "aria-expanded": String(isExplained), onclick }, "Explain"),
    status?.node && !hasLogs && link(to("containers", group, name), "Open"),
    kind === "nodes" && link(to("nodes", name), "Open"),
    kind === "gitops" && link(to("gitops", group, name), "View diff"),
  ];
}

/**
 * Renders the buttons that change the cluster.
 * @param {Need} need
 * @param {Api.ReplicaStatus | undefined} status
 * @param {Known} known
 */
function actions({ kind, group, name, title, state }, status, known) {
  if (kind === "routes") {
    return renewButton([...lists.routes.values()].find((route) => route.host === name));
  }
  const work = kind === "containers" && known.workloads.find((it) => it.key === `${group}/${name}`);
  if (!work || !may("change")) return null;
  const isPaused = title === "rollout" && state === "paused";
  const canRollBack = work.generation > 1 &&
    (isPaused || title === "site" || status?.generation === work.generation);
  const label = `Roll back ${work.title}`;
  return [
    isPaused && button("Resume", () => rollout(work, "resume")),
    canRollBack && button("Roll back", () => goToLastGood(work), { label }),
  ];
}
