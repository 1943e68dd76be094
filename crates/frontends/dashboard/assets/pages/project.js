// A project: its problems, services, releases, logs, the last day, variables, data and jobs.

import { h } from "../dom.js";
import { readyText, shownState, stepOf } from "../model.js";
import { button, link, nodeLinks, pill, to } from "../parts.js";
import { needRow } from "../problems.js";
import { startProject, stopProject } from "../project_actions.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { ask, every } from "../store.js";
import { projectNamed } from "../summary.js";
import { imageChecks } from "./image_checks.js";
import { jobs } from "./jobs.js";
import { logPanel } from "./logs.js";
import { backups, variables } from "./project_data.js";
import { projectHistory } from "./project_history.js";
import { urls, worksOf } from "./projects.js";
import { releases } from "./releases.js";
import { volumeSection } from "./volumes.js";
import { workloadTable } from "./workloads.js";

/** @typedef {import("../model.js").Workload} Workload */

const PROBLEM_LIMIT = 20;

/** The number of log lines loaded initially. Most visits to this page are not about the logs. */
const LOG_TAIL = 200;

/**
 * @param {import("../address.js").Address} address
 * @param {import("../app.js").Known} known
 */
export function project({ name = "", query }, known) {
  const heading = h("h1", null, name);
  const works = worksOf(name, known);
  const summary = projectNamed(name);
  if (!summary) {
    const all = link(to("projects"), "All projects");
    return [heading, h("p", null, "Project not found. It may have been removed. ", all)];
  }
  const { standing, count, nodes } = summary;
  const state = pill(standing.level, shownState(standing, known.uncertainty));
  const where = nodes.length > 0 && [" on ", nodeLinks(nodes)];
  const placement = h("span", null, `${readyText(count)} ready`, where);
  const problems = known.needs.filter((need) => concerns(need, name, works));
  const services = workloadTable("Services", works.filter((work) => !stepOf(work.object)), known);
  // The containers of Docker clients share one group, whichever project they name. The cluster
  // has no releases of them, and a rollback of that group would change other projects.
  const group = name.replaceAll("_", "-").replace(/^-+|-+$/g, "");
  const applied = works.filter((work) => work.group === group);
  const actions = applied.length > 0 && may("change") && h(
    "div",
    { class: "buttons" },
    count.stopped > 0 && button("Start", () => startProject(group)),
    standing.state !== "stopped" && button("Stop", () => stopProject(group)),
  );
  return [
    h("div", { class: "title" }, heading, state, placement, actions),
    h("p", { class: "urls" }, urls(works)),
    problems.slice(0, PROBLEM_LIMIT).map((need) => needRow(need, known, query.why)),
    survival(works),
    h("section", { key: "services" }, h("h2", null, "Services"), services),
    applied.length > 0 && releases(name, applied),
    logs(name, applied.length > 0 ? applied : works, query),
    projectHistory(name, works, query),
    applied.length > 0 && variables(group),
    volumeSection(works),
    backups(group, applied),
    imageChecks(applied),
    jobs(works, query),
  ];
}

/**
 * Says what the loss of a node would interrupt. It is only a note, so a failed request shows
 * nothing.
 * @param {Workload[]} works
 */
function survival(works) {
  const places = works.map((work) => [work.generation, work.nodes]);
  /** @type {Api.SurvivalList | undefined} */
  const list = ask("survival", `${places} ${every(30)}`).data;
  const found = list?.items.find((it) => isAbout(it, works));
  const attributes = { key: "survival", class: "dim" };
  return found && h("p", attributes, "If a node fails: ", prose(found.summary), ".");
}

/** @param {Api.ProjectSurvival} report @param {Workload[]} works */
const isAbout = (report, works) =>
  report.risks.some((risk) => works.some(({ key }) => key === risk.service));

/**
 * @param {import("../model.js").Need} need
 * @param {string} name
 * @param {Workload[]} works
 */
const concerns = (need, name, works) =>
  need.group === name ||
  (need.kind === "projects" && need.name === name) ||
  works.some(({ key }) => key === `${need.group}/${need.name}` || need.workloads.includes(key));

/**
 * @param {string} name
 * @param {Workload[]} works of one group
 * @param {Record<string, string>} query
 */
function logs(name, works, query) {
  const replicas = works.flatMap((work) => work.replicas);
  const source = { name, group: works[0].group, replicas, tail: LOG_TAIL };
  const panel = logPanel(query, { ...source, isProject: true });
  return h("section", { key: "logs", class: "project-logs" }, h("h2", null, "Logs"), panel);
}
