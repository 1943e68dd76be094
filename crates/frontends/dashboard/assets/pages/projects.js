// The list of projects, with their states and URLs.

import { h } from "../dom.js";
import { matches, stepOf, workloadState, worst } from "../model.js";
import { ago, command, find, nodeLinks, nothing, pill, table, to } from "../parts.js";
import { listensAt, publishedPorts, routeUrl } from "../published.js";
import { routeLink } from "./routes.js";

/**
 * @typedef {import("../model.js").Workload} Workload
 * @typedef {import("../app.js").Known} Known
 * @typedef {ReturnType<typeof summary>} Summary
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
  const all = summaries(known);
  if (all.length === 0) {
    const text = h("p", null, "No projects yet. Deploy a Compose file:");
    const apply = command("smrctl up");
    return [heading, h("div", { class: "first" }, text, apply)];
  }
  const found = all.filter(({ name }) => matches(query.find ?? "", name));
  return [
    heading,
    h("div", { class: "filters" }, find(query.find ?? "", "Search name")),
    found.length === 0 ? nothing(all.length, "projects") : projectTable(found),
  ];
}

/** @param {Summary[]} rows */
export const projectTable = (rows) => table("Projects", COLUMNS, rows, (it) => ({
  key: it.name,
  cells: [
    h("a", { class: "name", href: to("projects", it.name) }, it.name),
    [
      it.urls.slice(0, URL_LIMIT).map((url) => h("div", null, url)),
      it.urls.length > URL_LIMIT &&
        h("span", { class: "dim" }, `${it.urls.length - URL_LIMIT} more`),
    ],
    it.state,
    it.ready,
    it.nodes,
    it.changed,
  ],
}));

/** Summarizes every project, failing ones first. @param {Known} known */
export function summaries(known) {
  /** @type {Map<string, Workload[]>} */
  const byProject = new Map();
  for (const work of known.workloads) {
    const works = byProject.get(work.shown.group) ?? [];
    works.push(work);
    byProject.set(work.shown.group, works);
  }
  return [...byProject]
    .map(([name, works]) => summary(name, works, known))
    .sort((one, other) => Number(other.level === "bad") - Number(one.level === "bad"));
}

/** @param {Workload[]} works */
export function countReady(works) {
  const services = works.filter((work) => !stepOf(work.object));
  return {
    ready: services.reduce((total, work) => total + work.ready, 0),
    wanted: services.reduce((total, work) => total + work.wanted, 0),
  };
}

/**
 * @param {string} name
 * @param {Workload[]} works
 * @param {Known} known
 */
export function summary(name, works, known) {
  const { level, state } = projectState(name, works, known);
  const { ready, wanted } = countReady(works);
  const changed = works.map((work) => work.object?.updated ?? "").sort().pop();
  return {
    name,
    level,
    state: pill(level, state),
    ready: `${ready} of ${wanted}`,
    urls: urls(works),
    nodes: nodeLinks([...new Set(works.flatMap((work) => work.nodes))].sort()),
    changed: changed && h("span", { class: "dim" }, ago(changed), " ago"),
  };
}

/**
 * Returns the state of the worst service. A release can fail while every service still runs its
 * previous version, so a problem of the project itself counts too.
 * @param {string} name
 * @param {Workload[]} works
 * @param {Known} known
 */
function projectState(name, works, known) {
  const level = worst(works.map((work) => work.level));
  const own = known.needs.find((need) => need.kind === "projects" && need.name === name);
  if (own && level !== "bad") return { level: own.level, state: own.state };
  const alike = works.filter((work) => work.level === level);
  const typical = alike.find((work) => work.replicas.some((it) => it.ready)) ?? alike[0];
  return { level, state: workloadState(typical, !known.uncertainty).state };
}

/** Renders the URLs of the routes, or the published ports without any. @param {Workload[]} works */
function urls(works) {
  const routes = works
    .flatMap((work) => work.object?.definition.spec.routes ?? [])
    .filter((route) => !route.redirect);
  const byUrl = new Map(routes.map((route) => [routeUrl(route, route.tls !== "off"), route]));
  if (byUrl.size > 0) return [...byUrl.values()].map((it) => routeLink(it, it.tls !== "off"));
  const ports = new Set(works.flatMap(publishedPorts).map(listensAt));
  return [...ports].map((port) => h("span", { class: "address" }, port));
}
