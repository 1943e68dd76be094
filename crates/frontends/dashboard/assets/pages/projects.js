// The list of projects, with their states and URLs.

import { h } from "../dom.js";
import { matches, natural, readyText, shownState } from "../model.js";
import { ago, command, find, nodeLinks, nothing, pill, table, to } from "../parts.js";
import { listensAt, publishedPorts, routeUrl } from "../published.js";
import { allProjects } from "../summary.js";
import { routeLink } from "./routes.js";

/**
 * @typedef {import("../model.js").Workload} Workload
 * @typedef {import("../app.js").Known} Known
 * @typedef {import("../summary.js").Project} Project
 */

/** The number of URLs in a row. The project's page has all of them. */
const URL_LIMIT = 3;

const COLUMNS = [
  { title: "Project", width: "minmax(0,1.2fr)" },
  { title: "URLs", width: "minmax(0,2fr)" },
  { title: "State", width: "10rem" },
  { title: "Ready", width: "5rem" },
  { title: "Nodes" },
  { title: "Changed", width: "6.5rem" },
];

/**
 * @param {import("../address.js").Address} address
 * @param {Known} known
 */
export function projects({ query }, known) {
  const heading = h("h1", null, "Projects");
  const all = sortedProjects();
  if (all.length === 0) {
    const text = h("p", null, "No projects yet. Deploy a Compose file:");
    const apply = command("smrctl up");
    return [heading, h("div", { class: "first" }, text, apply)];
  }
  const found = all.filter(({ name }) => matches(query.find ?? "", name));
  return [
    heading,
    h("div", { class: "filters" }, find(query.find ?? "", "Search name")),
    found.length === 0 ? nothing(all.length, "projects") : projectTable(found, known),
  ];
}

/** @param {Project[]} rows @param {Known} known */
export const projectTable = (rows, known) => table("Projects", COLUMNS, rows, (project) => {
  const { name, standing, count, nodes, changed } = project;
  const all = urls(worksOf(name, known));
  return {
    key: name,
    cells: [
      h("a", { class: "name", href: to("projects", name) }, name),
      [
        all.slice(0, URL_LIMIT).map((url) => h("div", null, url)),
        all.length > URL_LIMIT && h("span", { class: "dim" }, `${all.length - URL_LIMIT} more`),
      ],
      pill(standing.level, shownState(standing, known.uncertainty)),
      readyText(count),
      nodeLinks(nodes),
      changed && h("span", { class: "dim" }, ago(changed), " ago"),
    ],
  };
});

/** Returns the projects, failing ones first. */
export function sortedProjects() {
  const isBad = (/** @type {Project} */ it) => Number(it.standing.level === "bad");
  const byName = allProjects().sort((one, other) => natural(one.name, other.name));
  return byName.sort((one, other) => isBad(other) - isBad(one));
}

/** @param {string} name of a project @param {Known} known */
export const worksOf = (name, known) =>
  known.workloads.filter((work) => work.summary.project === name);

/** Renders the URLs of the routes, or the published ports without any. @param {Workload[]} works */
export function urls(works) {
  const routes = works
    .flatMap((work) => work.object?.definition.spec.routes ?? [])
    .filter((route) => !route.redirect);
  const byUrl = new Map(routes.map((route) => [routeUrl(route, route.tls !== "off"), route]));
  if (byUrl.size > 0) return [...byUrl.values()].map((it) => routeLink(it, it.tls !== "off"));
  const ports = new Set(works.flatMap(publishedPorts).map(listensAt));
  return [...ports].map((port) => h("span", { class: "address" }, port));
}
