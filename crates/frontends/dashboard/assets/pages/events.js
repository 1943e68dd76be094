// The events page, newest first.

import { h } from "../dom.js";
import { matches, word } from "../model.js";
import { ago, check, find, isSingle, nameOf, nothing, objectLink, pill, select, to } from "../parts.js";
import { prose } from "../prose.js";
import { isTrouble } from "../past.js";
import { lists } from "../store.js";

const GOOD = ["running", "completed", "applied", "changed", "insync", "node_ready", "readiness_ready", "rollout_completed"];

/** Event types of intermediate states. */
const STEPS = ["created", "clean", "prepare", "depends_checking", "depends_solved", "init", "start", "readiness_check", "readiness_ready", "kill", "restarting"];

/** @param {Api.Event} event */
export const isStep = (event) => STEPS.includes(event.type);

/** Returns the subject of an event. For a replica, that is its workload. @param {Api.Event} event */
function subject({ object: { kind, group, name } }) {
  const status = kind === "containers" && !lists.objects.has(`${group}/${name}`) && lists.replicas.get(`${group}/${name}`);
  // For a deleted replica, derive the workload from its name.
  const [, base] = kind === "containers" && name.startsWith(`${group}-`) ? name.slice(group.length + 1).match(/^(.+)-\d+$/) ?? [] : [];
  const known = status ? status.key.name : base && lists.objects.has(`${group}/${base}`) ? base : name;
  return { kind, group, name: known, replica: known === name || isSingle(group, known) ? "" : name.slice(group.length + 1) };
}

/** Returns the group and name that users know an event's subject by. @param {Api.Event} event */
export function shownSubject(event) {
  const { kind, group, name } = subject(event);
  return nameOf(kind, group, name);
}

/** @param {Api.Event} event @param {string} group @param {string} name */
export function isOf(event, group, name) {
  const about = subject(event);
  return about.kind === "containers" && about.group === group && about.name === name;
}

/** Events about the cluster itself, such as its certificates, have the kind `custom` but no object. @param {string} kind @param {string} group @param {string} name */
function aboutLink(kind, group, name) {
  if (kind !== "custom") return objectLink(kind, group, name);
  if (group === "node") return h("a", { href: to("nodes", name) }, name);
  return [h("span", { class: "dim" }, `${group}/`), h("span", { class: "whole" }, name)];
}

/** @param {Api.Event} event */
export function eventLine(event) {
  const { kind, group, name, replica } = subject(event);
  const level = isTrouble(event.type) ? "bad" : GOOD.includes(event.type) ? "good" : "busy";
  return h("div", { key: `${event.revision} ${event.type} ${event.object.name}`, class: "event" },
    ago(event.time), pill(level, event.type),
    h("span", { class: "about" }, aboutLink(kind, group, name), replica && replica !== name && [" ", h("span", { class: "dim whole" }, replica)]),
    h("span", { class: "message" }, prose(event.message) || h("span", { class: "dim" }, event.node && `on ${event.node}`)));
}

/** @param {import("../address.js").Address} address */
export function events({ query }) {
  const { find: text = "", type = "", group = "", steps = "" } = query;
  const all = [...lists.events.values()].reverse();
  const found = all.filter((event) => (type ? event.type === type : steps === "1" || !isStep(event)) && (!group || shownSubject(event).group === group) &&
    matches(text, event.type, event.object.kind, event.object.group, event.object.name, Object.values(shownSubject(event)).join("/"), event.node, event.message));
  /** @param {string[]} values @returns {[string, string][]} */
  const options = (values) => [["", "all"], ...[...new Set(values)].sort().map((value) => /** @type {[string, string]} */ ([value, word(value)]))];
  return [
    h("h1", null, "Events"),
    h("div", { class: "filters" }, find(text, "Search name, node, message"),
      select("Type", "type", type, options(all.map((event) => event.type))),
      select("Group", "group", group, options(all.map((event) => shownSubject(event).group).filter(Boolean))),
      check("Intermediate states", "steps", steps === "1")),
    found.length === 0 ? nothing(all.length, "events") : h("div", { class: "events" }, found.map(eventLine)),
  ];
}
