// Shared UI components.

import { path, withQuery } from "./address.js";
import { h } from "./dom.js";
import { isDockerContainer, shownName, stepOf, word } from "./model.js";
import { prose } from "./prose.js";
import { session } from "./session.js";
import { changed, lists } from "./store.js";

/** @typedef {import("./dom.js").Child} Child @typedef {import("./model.js").Level} Level */

const SIGNS = { bad: "\u00d7", warn: "!", busy: "~", good: "\u2713" };

/** Renders a state with a symbol and a word, never by colour alone. @param {Level} level @param {string} state */
export const pill = (level, state) =>
  h("span", { class: `pill ${level}${state === "stopped" ? " stopped" : ""}`, "data-state": state }, h("span", { class: "sign", "aria-hidden": "true" }, state === "stopped" ? "■" : SIGNS[level]), stateWords(state));

/** Returns the cluster's words for a state: `crashing` for `backoff`. @param {string} state */
const stateWords = (state) => session.states.find(([stored]) => stored === state)?.[1] ?? word(state);

/** Returns the URL of a page in the current cluster. @param {...string} parts */
export const to = (...parts) => path(session.context, ...parts);

/** @param {string} href @param {...Child} children */
export const link = (href, ...children) => h("a", { href }, children);

/** Returns the group and name that users know an object by. @param {string} kind @param {string} group @param {string} name */
export const nameOf = (kind, group, name) => shownName({ group, name }, kind === "containers" ? lists.objects.get(`${group}/${name}`) : undefined);

/**
 * Describes an object as `smrctl` does if it is a step: `step of web`, `step of web (no. 2)`.
 * @param {{group: string, name: string}} key
 */
export function stepLabel({ group, name }) {
  const service = stepOf(lists.objects.get(`${group}/${name}`));
  const number = name.slice(name.lastIndexOf("-") + 1);
  return service && `step of ${service}${number === "1" ? "" : ` (no. ${number})`}`;
}

/** Returns whether an object is a Docker container, whose only replica needs no name. @param {string} group @param {string} name */
export const isSingle = (group, name) => isDockerContainer(lists.objects.get(`${group}/${name}`));

/** Renders an object's name as a link. @param {string} kind @param {string} group @param {string} name */
export function objectLink(kind, group, name) {
  const shown = nameOf(kind, group, name);
  return h("a", { href: to(kind, group, name), class: "name" }, h("span", { class: "dim" }, `${shown.group}/`), h("span", { class: "whole" }, shown.name));
}

/** Renders the subject of a problem or an alert as a link. @param {import("./health.js").Subject} subject */
export function subjectLink({ kind, group, name, title }) {
  const href = ["nodes", "projects"].includes(kind) ? to(kind, name) : kind === "routes" ? withQuery(to(kind), { find: name }) : to(kind);
  const isRedundant = title.startsWith("replica") && isSingle(group, name);
  return [group ? objectLink(kind, group, name) : h("a", { class: "name", href }, name), title && !isRedundant && h("span", { class: "dim" }, ` ${title}`)];
}

/** Renders a list of links to nodes, or their number if there are many. @param {string[]} names */
export const nodeLinks = (names) => (names.length > 3 ? `${names.length} nodes` : names.map((name, at) => [at > 0 && ", ", link(to("nodes", name), name)]));

/** Renders a list of names that breaks only between them. @param {string[]} names */
export const nameList = (names) => names.map((name, at) => [at > 0 && ", ", h("span", { class: "whole" }, name)]);

/** Renders a relative time. @param {string | null | undefined} time */
export const ago = (time) => time && h("time", { time });

/** @param {string} text @param {() => void} onclick @param {{class?: string, label?: string, disabled?: boolean, title?: string}} [more] */
export function button(text, onclick, more = {}) {
  const { label, ...rest } = more;
  return h("button", { type: "button", onclick, "aria-label": label, ...rest }, text);
}

/** Renders a command with a copy button. @param {string} text */
export function command(text) {
  const copy = (/** @type {any} */ event) => {
    navigator.clipboard.writeText(text).then(() => {
      event.target.textContent = "Copied";
      setTimeout(() => (event.target.textContent = "Copy"), 1500);
    });
  };
  return h("div", { class: "command" }, h("code", null, text), h("button", { type: "button", onclick: copy, "aria-label": `Copy ${text}` }, "Copy"));
}

/** Renders an error with its hint and details. @param {any} failure */
export const problem = (failure) =>
  h("div", { class: "problem", role: "alert" },
    // With details, the message repeats the first of them.
    h("strong", null, failure.details?.length > 0 ? "Invalid input" : prose(failure.message)),
    failure.hint && h("p", null, prose(failure.hint)),
    failure.details?.length > 0 && h("ul", null, failure.details.map((/** @type {any} */ it) =>
      h("li", null, [it.line > 0 && `line ${it.line}: `, it.path && h("code", null, it.path), it.path && ": ", prose(it.message), it.hint && ["; ", prose(it.hint)]]))));

/** Renders a response that may still be loading. @param {{data?: any, error?: any}} answer @param {(data: any) => Child} show */
export const answered = (answer, show) => [
  answer.error && problem(answer.error),
  answer.data !== undefined ? show(answer.data) : !answer.error && h("p", { class: "dim" }, "Loading..."),
];

/** Navigates to another page. @param {string} address */
export function go(address) {
  history.pushState(null, "", address);
  changed();
}

/** Updates the selections in the URL. @param {Record<string, any>} change */
export function choose(change) {
  const query = { ...Object.fromEntries(new URLSearchParams(location.search)), ...change };
  history.replaceState(null, "", withQuery(location.pathname, query));
  changed();
}

/** @param {string} value @param {string} label */
export const find = (value, label) =>
  h("input", { type: "search", class: "find", value, placeholder: label, "aria-label": label, "data-find": true, oninput: (/** @type {any} */ event) => choose({ find: event.target.value }) });

/** @param {string} label @param {string} name @param {string} value @param {[string, string][]} options */
export const select = (label, name, value, options) =>
  h("label", { class: "select" }, h("span", null, label),
    h("select", { onchange: (/** @type {any} */ event) => choose({ [name]: event.target.value }) },
      options.map(([key, text]) => h("option", { key, value: key, selected: key === value }, text))));

/** @param {string} label @param {string} name @param {boolean} checked */
export const check = (label, name, checked) =>
  h("label", { class: "check" }, h("input", { type: "checkbox", checked, onchange: (/** @type {any} */ event) => choose({ [name]: event.target.checked ? "1" : "" }) }), label);

/** Renders an empty result, with the number of items that the filter hides. @param {number} hidden @param {string} what */
export const nothing = (hidden, what) =>
  h("div", { class: "empty" }, hidden > 0
    ? [h("p", null, `No ${what} match the filters (${hidden} hidden).`), button("Clear filters", () => { history.replaceState(null, "", location.pathname); changed(); })]
    : h("p", null, `No ${what}.`));

/** Cached rows, keyed by their data. @type {WeakMap<object, {depends: string, item: any}>} */
const drawn = new WeakMap();

/**
 * Renders a table whose rows become cards on a phone.
 * @template T
 * @param {string} label
 * @param {{title: string, width?: string, class?: string}[]} columns
 * @param {T[]} rows
 * @param {(row: T) => {key: string, level?: Level, cells: Child[], below?: Child}} show
 * @param {(row: T) => string} [depends] a row's other dependencies; if given, only changed rows are rebuilt
 */
export function table(label, columns, rows, show, depends) {
  const cols = columns.map((column) => column.width ?? "minmax(0,1fr)").join(" ");
  const line = (/** @type {T} */ row) => {
    const { key, level, cells, below } = show(row);
    return h("div", { key, class: `row ${level ?? ""}`, role: "row" },
      cells.map((cell, index) => {
        const { class: kind = "", title } = columns[index];
        const isEmpty = [cell].flat(9).every((part) => part === "" || part === false || part === null || part === undefined);
        const content = kind === "buttons" || isEmpty ? cell : h("div", null, cell);
        return h("div", { class: `cell ${kind}`, role: "cell", "data-title": title }, content);
      }),
      below && h("div", { class: "below", role: "cell" }, below));
  };
  const kept = (/** @type {T} */ row) => {
    const now = `${label} ${depends?.(row)}`;
    const before = drawn.get(/** @type {object} */ (row));
    if (before?.depends === now) return before.item;
    const item = line(row);
    drawn.set(/** @type {object} */ (row), { depends: now, item });
    return item;
  };
  // The browser lays out only the visible blocks.
  const blocks = [];
  for (let at = 0; at < rows.length; at += 50) {
    blocks.push(h("div", { key: String(at), class: "block", role: "rowgroup" }, rows.slice(at, at + 50).map(depends ? kept : line)));
  }
  return h("div", { class: "table", role: "table", "aria-label": label, style: { "--cols": cols } },
    h("div", { class: "row head", role: "row" }, columns.map((column) => h("div", { class: `cell ${column.class ?? ""}`, role: "columnheader" }, column.title))),
    blocks);
}

/** Renders one square per replica. @param {Api.ReplicaStatus[]} replicas @param {(status: Api.ReplicaStatus) => Level} level */
export const squares = (replicas, level) =>
  replicas.length > 1 && h("span", { class: "squares", "aria-hidden": "true" }, replicas.slice(0, 60).map((status) => h("i", { class: level(status) })), replicas.length > 60 && ` +${replicas.length - 60}`);

/** @param {number} part @param {string} text @param {boolean} [runsOut] whether to highlight a nearly full bar */
export const bar = (part, text, runsOut) =>
  h("span", { class: "bar" }, h("span", { class: `track ${runsOut && part > 0.9 ? "full" : ""}`, "aria-hidden": "true" }, h("i", { style: { width: `${Math.min(100, Math.round(part * 100))}%` } })), text);

/** @param {string} current @param {[string, string][]} all URL suffixes with their titles @param {string[]} parts */
export const tabs = (current, all, parts) =>
  h("nav", { class: "tabs", "aria-label": "Views" }, all.map(([view, title]) =>
    h("a", { key: view, href: to(...parts, view), "aria-current": view === current ? "page" : undefined }, title)));

/** Renders what a change takes away. @param {Api.Loss[] | undefined} all */
export const losses = (all) => (all ?? []).map((it) => h("p", { class: "notice" }, prose(it.message)));

/** Renders a changed field. @param {Api.FieldChange} change @param {(value: unknown) => string} brief */
export const field = (change, brief) =>
  h("div", { class: "field" }, h("code", null, change.path), " ",
    h("del", null, brief(change.old)), h("span", { class: "dim" }, " to "), h("ins", null, brief(change.new)));
