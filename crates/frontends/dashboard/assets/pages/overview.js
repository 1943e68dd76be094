// The first page: the cluster's problems, if it has any, then the projects with their URLs.

import { h } from "../dom.js";
import { gitopsLevel, inProgress, readyText, several } from "../model.js";
import { command, link, pill, to } from "../parts.js";
import { needRow } from "../problems.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { lists, polled } from "../store.js";
import { nodeSummary, sortedNodes, totals } from "../summary.js";
import { barsOfNode } from "../usage.js";
import { eventLine, isStep } from "./events.js";
import { projectTable, sortedProjects } from "./projects.js";

/** @typedef {import("../app.js").Known} Known */

/** The longest lists on this page. Each links to a page with the rest. */
const LIMITS = { problems: 50, projects: 20, nodes: 12, events: 10 };

/**
 * @param {import("../address.js").Address} address
 * @param {Known} known
 */
export function overview({ query }, known) {
  const isEmpty = known.workloads.length === 0;
  return [
    h("div", { class: "title" }, h("h1", null, "Overview"), verdict(known)),
    known.needs.length > 0 && problems(known, query.why),
    isEmpty ? firstSteps() : projects(known),
    notes(isEmpty),
    !isEmpty && section("cluster", "Cluster", tiles(known)),
    h("div", { key: "halves", class: "halves" }, nodes(), !isEmpty && recentEvents()),
  ];
}

/**
 * @param {string} id
 * @param {import("../dom.js").Child} heading
 * @param {...import("../dom.js").Child} content
 */
const section = (id, heading, ...content) =>
  h("section", { key: id, "aria-labelledby": id }, h("h2", { id }, heading), content);

/** Says that the cluster lists no problems, or why its list is not known. @param {Known} known */
function verdict({ needs, uncertainty, workloads }) {
  const isLoaded = Boolean(polled("problems"));
  if (uncertainty) {
    const state = pill(isLoaded ? "warn" : "busy", "unknown");
    return (isLoaded || needs.length === 0) &&
      h("p", { key: "uncertain", class: "uncertain" }, state, " ", prose(uncertainty));
  }
  const text = " Everything is running normally.";
  return needs.length === 0 && workloads.length > 0 &&
    h("p", { key: "calm", class: "calm" }, pill("good", "healthy"), text);
}

/**
 * @param {Known} known
 * @param {string} [explained]
 */
function problems(known, explained) {
  const hidden = known.needs.length - LIMITS.problems;
  return section(
    "needs",
    "Problems",
    known.needs.slice(0, LIMITS.problems).map((need) => needRow(need, known, explained)),
    hidden > 0 && h(
      "p",
      null,
      `${hidden} more: `,
      link(`${to("workloads")}?state=bad`, "all failing workloads"),
      ", ",
      link(to("alerts"), "all alerts"),
    ),
  );
}

/** @param {Known} known */
function projects(known) {
  const all = sortedProjects();
  return section(
    "projects",
    link(to("projects"), "Projects"),
    projectTable(all.slice(0, LIMITS.projects), known),
    all.length > LIMITS.projects && h("p", null, link(to("projects"), `All ${all.length}`)),
  );
}

/** @param {boolean} isEmpty whether the cluster runs nothing to send alerts about */
function notes(isEmpty) {
  const list = polled("problems");
  const note = (/** @type {string} */ text) => h("p", null, "Note: ", prose(text));
  const receivers = list?.receivers?.length === 0
    ? h("p", null, "Alerts are not sent anywhere. ", link(to("alerts"), "Add a receiver"))
    : list?.unnotified && note(list.unnotified);
  const all = [list?.notes?.map(note), !isEmpty && receivers];
  return h("div", { key: "notes", class: "notes dim" }, all);
}

/**
 * @param {string} level
 * @param {string | number} figure
 * @param {string} text
 * @param {string} href
 */
function tile(level, figure, text, href) {
  const content = [h("b", null, figure), h("span", null, text)];
  return h("a", { key: text, class: `tile ${level}`, href }, content);
}

/** @param {Known} known */
function tiles(known) {
  const { count, failing, nodes: total, readyNodes } = totals();
  const changing = known.workloads.filter((work) => inProgress(work.rollout)).length;
  const page = to("workloads");
  // Without a quorum, the counts are what one node last knew.
  const [calm, note] = readyNodes === null ? ["warn", ", last known"] : ["good", ""];
  const readyLevel = count.ready < count.wanted ? "busy" : calm;
  const nodeLevel = readyNodes === total ? "good" : "warn";
  return h("div", { class: "tiles" }, [
    failing > 0
      ? tile("bad", failing, `replicas failing${note}`, `${page}?state=bad`)
      : tile(calm, 0, `replicas failing${note}`, page),
    tile(readyLevel, readyText(count), `replicas ready${note}`, page),
    tile(nodeLevel, `${readyNodes ?? "?"} of ${total}`, "nodes ready", to("nodes")),
    alertTile(known),
    changing > 0 && tile("busy", changing, "rollouts in progress", page),
    lists.gitops.size > 0 && gitopsTile(),
  ]);
}

/** @param {Known} known */
function alertTile({ uncertainty }) {
  const { size } = lists.alerts;
  return uncertainty && size === 0
    ? tile(polled("alerts") ? "warn" : "busy", "?", "active alerts", to("alerts"))
    : tile(size > 0 ? "bad" : "good", size, "active alerts", to("alerts"));
}

function gitopsTile() {
  const drifted = [...lists.gitops.values()]
    .filter((view) => ["warn", "bad"].includes(gitopsLevel(view.status.state))).length;
  return drifted > 0
    ? tile("warn", drifted, "repositories out of sync", to("gitops"))
    : tile("good", lists.gitops.size, "repositories in sync", to("gitops"));
}

function nodes() {
  const rows = sortedNodes().slice(0, LIMITS.nodes).map((node) => {
    const { standing: { level, state }, replicas } = nodeSummary(node);
    return h(
      "div",
      { key: String(node.id), class: "node" },
      h("a", { href: to("nodes", node.name), class: "name" }, node.name),
      pill(level, state),
      barsOfNode(node),
      h("span", { class: "dim" }, several(replicas, "replica"), node.leader && ", leader"),
    );
  });
  const hidden = lists.nodes.size - rows.length;
  return section(
    "nodes",
    link(to("nodes"), "Nodes"),
    h("div", { class: "nodes" }, rows),
    hidden > 0 && link(to("nodes"), `${hidden} more`),
  );
}

function recentEvents() {
  const events = [...lists.events.values()].filter((it) => !isStep(it)).slice(-LIMITS.events);
  const lines = h("div", { class: "events" }, events.reverse().map(eventLine));
  return section("latest", link(to("events"), "Recent events"), lines);
}

/** Renders the empty state of a new cluster. */
const firstSteps = () => h(
  "section",
  { key: "first", class: "first" },
  h("h2", null, "No projects yet"),
  h("p", null, "Save this as compose.yaml and apply it:"),
  h("pre", null, "name: demo\nservices:\n  web: {image: nginx, ports: ['8080:80']}\n"),
  command("smrctl apply compose.yaml --wait"),
  command("smrctl status"),
  may("change") && h("p", null, "Or ", link(`${to("objects")}?new=1`, "use the editor"), "."),
);
