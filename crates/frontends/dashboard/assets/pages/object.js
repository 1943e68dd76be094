// An object's definition, with an editor that previews the effect of a change.

import { remove } from "../actions.js";
import { h } from "../dom.js";
import { brief, lineChanges } from "../model.js";
import { answered, button, choose, command, field, link, losses, problem, to } from "../parts.js";
import { prose } from "../prose.js";
import { api, may } from "../session.js";
import { ask, changed, outdated, versions } from "../store.js";
import { volumeTable } from "./volumes.js";

/** The current edit. `was` is the stored text that it began with. @type {{of: string, text: string, was: string, result?: Api.ApplyResponse, plan?: Api.PlacementPlan, error?: any, busy: boolean, timer?: any}} */
let draft = { of: "", text: "", was: "", busy: false };

/** @param {import("../address.js").Address} address */
export function object({ kind = "", group = "", name = "" }) {
  return [
    h("div", { class: "title" }, h("h1", null, h("span", { class: "dim" }, `${kind} / ${group} / `), name),
      may("change") && h("details", { class: "more" }, h("summary", null, "More"), h("div", null, button("Delete", () => remove(kind, group, name), { class: "danger" })))),
    kind === "volume" && h("div", { class: "placement" }, volumeTable((it) => it.group === group && [name, `${group}_${name}`].includes(it.source))),
    definition(kind, group, name, versions.events),
  ];
}

/** @param {string} kind @param {string} group @param {string} name @param {unknown} version @param {any} [owner] */
export function definition(kind, group, name, version, owner) {
  const path = `objects/${[kind, group, name].map(encodeURIComponent).join("/")}`;
  const edits = new URLSearchParams(location.search).get("edit") === "1" && may("change");
  const answer = ask(path, version, { accept: "application/yaml" });
  return h("div", { class: "definition" }, answered(answer, (/** @type {string} */ text) => edits
    ? editor(path, text, () => button("Cancel", () => { draft.of = ""; choose({ edit: "" }); }))
    : [
        owner && h("p", { class: "notice" }, "Managed by ", link(to("gitops", owner.group, owner.name), `gitops/${owner.group}/${owner.name}`), ". Make changes in the repository."),
        h("div", { class: "buttons" }, may("change") && !owner && button("Edit", () => choose({ edit: "1" }), { class: "main" })),
        h("pre", { class: "yaml", tabindex: "0" }, text),
        command(`smrctl get ${kind}/${group}/${name}`),
      ]));
}

/** @param {string} of @param {string} text @param {() => import("../dom.js").Child} cancel */
export function editor(of, text, cancel) {
  // Until the user types, the editor follows the stored definition.
  const isBehind = () => of !== "new" && text !== draft.was;
  if (draft.of !== of || (isBehind() && draft.text === draft.was && !draft.busy)) draft = { of, text, was: of === "new" ? "" : text, busy: false };
  const conflicts = isBehind() && !draft.busy;
  const edited = (/** @type {any} */ event) => {
    draft.text = event.target.value;
    clearTimeout(draft.timer);
    draft.timer = setTimeout(tryOut, 400);
  };
  const changes = (draft.result?.results ?? []).filter((it) => it.action !== "unchanged");
  const moved = (draft.plan?.replicas ?? []).filter((it) => it.action !== "keep");
  const count = (/** @type {string} */ action) => moved.filter((it) => it.action === action).length;
  /** @type {[string, string][]} */
  const words = [["create", "created"], ["change", "replaced"], ["move", "moved"], ["remove", "removed"]];
  const effects = words.filter(([action]) => count(action)).map(([action, word]) => `${count(action)} ${word}`);
  return h("div", { class: "editor" },
    h("label", null, h("span", { class: "unseen" }, "Definition (YAML)"), h("textarea", { value: draft.text, spellcheck: "false", autocomplete: "off", oninput: edited, rows: "28" })),
    h("div", { class: "effect", role: "status" },
      conflicts && conflict(text),
      h("h2", null, "Preview"),
      draft.error && problem(draft.error),
      !draft.error && draft.result && changes.length === 0 && h("p", null, "No changes."),
      !draft.result && !draft.error && h("p", { class: "dim" }, "The definition is validated as you type. Nothing changes until you click Apply."),
      changes.map((it) => h("div", { key: `${it.key.kind} ${it.key.group} ${it.key.name}` },
        h("strong", null, `${it.key.kind}/${it.key.group}/${it.key.name} ${it.action === "created" ? "(new)" : ""}`),
        (it.changes ?? []).map((change) => field(change, brief)))),
      losses(draft.result?.losses),
      effects.length > 0 && h("p", null, `Replicas: ${effects.join(", ")}.`),
      (draft.result?.warnings ?? []).map((it) => h("p", { class: "notice" }, prose(it.message))),
      h("div", { class: "buttons" }, cancel(), button(draft.busy ? "Working..." : "Apply", apply, { class: "main", disabled: draft.busy || conflicts || changes.length === 0 || Boolean(draft.error) }))));
}

/** Shows what someone else has changed since the edit began. @param {string} stored */
function conflict(stored) {
  const accept = () => {
    Object.assign(draft, { was: stored, result: undefined, plan: undefined, error: undefined });
    tryOut();
  };
  return h("div", { class: "problem", role: "alert" },
    h("strong", null, "This object was changed while you edited it."),
    lineChanges(draft.was, stored).map(({ line, isAdded }) =>
      h("div", { class: "field" }, h(isAdded ? "ins" : "del", null, h("code", null, `${isAdded ? "+" : "-"} ${line}`)))),
    h("p", null, "Your text would undo that. Copy the change into it, and continue. The preview then lists all that still differs."),
    h("div", { class: "buttons" }, button("Continue", accept)));
}

/** Returns the parameter with which an apply fails if the edited object changes before it. */
async function ifUnchanged() {
  const { of, was } = draft;
  if (of === "new") return "";
  // In this order, a change between the two reads shows in the text or fails the apply.
  const { key, revision } = await api(of);
  if (await api(of, { accept: "application/yaml" }) !== was) throw { code: "conflict", message: "nothing was applied, because the object has changed" };
  return `&if_unchanged=${encodeURIComponent(`${key.kind}/${key.group}/${key.name}@${revision}`)}`;
}

const YAML = { method: "POST", type: "application/yaml" };

/** Previews the change with a dry run. */
async function tryOut() {
  const { text } = draft;
  try {
    const [result, plan] = await Promise.all([api("apply?dry_run=true&source=definition", { ...YAML, body: text }), api("plan?source=definition", { ...YAML, body: text }).catch(() => undefined)]);
    if (text === draft.text) Object.assign(draft, { result, plan, error: undefined });
  } catch (error) {
    if (text === draft.text) Object.assign(draft, { result: undefined, plan: undefined, error });
  }
  changed();
}

async function apply() {
  draft.busy = true;
  changed();
  try {
    const body = draft.text;
    const confirmed = draft.result?.confirmation ?? "";
    const { results } = await api(`apply?source=definition&confirmed=${confirmed}${await ifUnchanged()}`, { ...YAML, body });
    const [{ key }] = results;
    draft = { of: "", text: "", was: "", busy: false };
    history.replaceState(null, "", to(key.kind, key.group, key.name));
    outdated();
  } catch (error) {
    draft.error = error;
    outdated();
  }
  draft.busy = false;
  changed();
}
