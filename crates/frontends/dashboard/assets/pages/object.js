// An object and its definition.

import { remove } from "../actions.js";
import { h } from "../dom.js";
import { editor } from "../editor.js";
import { answered, button, choose, command, link, to } from "../parts.js";
import { may } from "../session.js";
import { ask, versions } from "../store.js";
import { volumeTable } from "./volumes.js";

/** @param {import("../address.js").Address} address */
export function object({ kind = "", group = "", name = "" }) {
  const title = h("h1", null, h("span", { class: "dim" }, `${kind} / ${group} / `), name);
  const menu = may("change") && h(
    "details",
    { class: "more" },
    h("summary", null, "More"),
    h("div", null, button("Delete", () => remove(kind, group, name), { class: "danger" })),
  );
  const sources = [name, `${group}_${name}`];
  const places = kind === "volume" &&
    volumeTable((it) => it.group === group && sources.includes(it.source));
  return [
    h("div", { class: "title" }, title, menu),
    places && h("div", { class: "placement" }, places),
    definition(kind, group, name, versions.events),
  ];
}

/**
 * @param {string} kind
 * @param {string} group
 * @param {string} name
 * @param {unknown} version changes when the definition may have
 * @param {{group: string, name: string} | null} [owner] its Git repository
 */
export function definition(kind, group, name, version, owner) {
  const path = `objects/${[kind, group, name].map(encodeURIComponent).join("/")}`;
  const isEditing = new URLSearchParams(location.search).get("edit") === "1" && may("change");

  const repository = owner &&
    link(to("gitops", owner.group, owner.name), `gitops/${owner.group}/${owner.name}`);
  const notice = repository &&
    h("p", { class: "notice" }, "Managed by ", repository, ". Make changes in the repository.");
  const edit = button("Edit", () => choose({ edit: "1" }), { class: "main" });

  const show = (/** @type {string} */ text) => {
    if (isEditing) return editor(path, text, () => choose({ edit: "" }));
    return [
      notice,
      h("div", { class: "buttons" }, may("change") && !owner && edit),
      h("pre", { class: "yaml", tabindex: "0" }, text),
      command(`smrctl get ${kind}/${group}/${name}`),
    ];
  };
  const answer = ask(path, version, { accept: "application/yaml" });
  return h("div", { key: "definition", class: "definition" }, answered(answer, show));
}
