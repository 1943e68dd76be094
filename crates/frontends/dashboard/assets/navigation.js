// The header's links to the pages: four tabs, and a menu with the others.

import { h } from "./dom.js";
import { to } from "./parts.js";
import { lists } from "./store.js";

/** @typedef {{path: string, title: string}} Page */

/** @type {Page[]} */
const TABS = [
  { path: "", title: "Overview" },
  { path: "projects", title: "Projects" },
  { path: "nodes", title: "Nodes" },
  { path: "alerts", title: "Alerts" },
];

/** @type {Page[]} */
const MENU = [
  { path: "workloads", title: "Workloads" },
  { path: "routes", title: "Routes" },
  { path: "volumes", title: "Volumes" },
  { path: "events", title: "Events" },
  { path: "objects", title: "Objects" },
  { path: "gitops", title: "GitOps" },
  { path: "network", title: "Network" },
  { path: "settings", title: "Settings" },
];

/** The link that stands for a page of another name. @type {Record<string, string>} */
const PARENTS = { workload: "workloads", object: "objects", overview: "" };

/** @param {string} page the name of the open page */
export function navigation(page) {
  const current = PARENTS[page] ?? page;
  const badge = lists.alerts.size > 0 && h("span", { class: "badge" }, lists.alerts.size);
  const pageLink = (/** @type {Page} */ { path, title }) => h(
    "a",
    { key: path, href: to(path), "aria-current": path === current && "page" },
    title,
    path === "alerts" && badge,
  );
  const isInMenu = MENU.some(({ path }) => path === current);
  const menu = h(
    "details",
    { key: "more", class: "more" },
    h("summary", { "aria-current": isInMenu && "true" }, "More"),
    h("div", null, MENU.map(pageLink)),
  );
  return h("nav", { class: "places", "aria-label": "Pages" }, TABS.map(pageLink), menu);
}

/** Closes the open menu and focuses its button. Returns whether one was open. */
export function closeMenu() {
  const menu = document.querySelector("details.more[open]");
  menu?.removeAttribute("open");
  menu?.querySelector("summary")?.focus();
  return menu !== null;
}
