// Keyboard navigation: every page can be used without a mouse.

import { question } from "./dialog.js";
import { h } from "./dom.js";
import { closeMenu } from "./navigation.js";

/** @type {[string, string][]} */
const KEYS = [
  ["/", "search"], ["j, k or arrows", "next or previous row"], ["Enter", "open the row"], ["l", "logs of the selected row or current workload"],
  ["g, then o j n a w p v e b i r", "Overview, Projects, Nodes, Alerts, Workloads, Routes and ports, Volumes, Events, Objects, GitOps, Network"], ["Esc", "back"], ["?", "list all shortcuts"],
];

const PLACES = { o: "", j: "projects", v: "volumes", w: "workloads", a: "alerts", p: "routes", e: "events", n: "nodes", r: "network", i: "gitops", b: "objects" };

const SETTING = "smr.keys";

export const areOn = () => localStorage.getItem(SETTING) !== "off";

/** @param {boolean} on */
export const switchKeys = (on) => localStorage.setItem(SETTING, on ? "on" : "off");

let leads = false;

/** @param {(...parts: string[]) => void} open */
export function listen(open) {
  document.addEventListener("keydown", (event) => {
    // The editor is in a shadow root, which hides it from `event.target`.
    const target = /** @type {HTMLElement} */ (event.composedPath()[0]);
    const types = target.closest("input, textarea, select, [contenteditable]");
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
    if (event.key === "Escape" && types) return target.blur();
    if (event.key === "Escape" && closeMenu()) return;
    if (types || !areOn()) return;
    const place = leads && PLACES[/** @type {"o"} */ (event.key)];
    leads = event.key === "g";
    const done = place !== false && place !== undefined ? (open(place), true) : act(event.key);
    if (done) event.preventDefault();
  });
}

/** @param {string} key */
function act(key) {
  if (key === "/") {
    const find = /** @type {HTMLInputElement | null} */ (document.querySelector("[data-find]"));
    find?.select();
    find?.focus();
  } else if (key === "j" || key === "ArrowDown") return move(1);
  else if (key === "k" || key === "ArrowUp") return move(-1);
  else if (key === "l") {
    const row = document.activeElement?.closest(".row, .need") ?? document;
    const logs = /** @type {HTMLElement | null} */ (row.querySelector("a[href*='/logs']"));
    logs?.click();
  } else if (key === "Escape") history.back();
  else if (key === "?") {
    question({ title: "Keyboard shortcuts", effect: () => h("dl", { class: "facts" }, KEYS.flatMap(([key, does]) => [h("dt", null, h("kbd", null, key)), h("dd", null, does)])) });
  } else return false;
  return true;
}

/** Moves the focus to the link of the next row. @param {number} by */
function move(by) {
  const links = [...document.querySelectorAll(".need a.name, .table .row:not(.head) .cell:first-child a")];
  if (links.length === 0) return false;
  const row = document.activeElement?.closest(".row, .need");
  const at = row ? links.findIndex((link) => row.contains(link)) : by > 0 ? -1 : links.length;
  const next = /** @type {HTMLElement | undefined} */ (links[at + by]);
  next?.focus();
  return next !== undefined;
}
