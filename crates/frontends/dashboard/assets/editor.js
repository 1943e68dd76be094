// The editor of definitions, which previews the effect of a change.

import { openCodeEditor } from "./code_editor.js";
import { h } from "./dom.js";
import { brief, lineChanges } from "./model.js";
import { button, field, losses, problem, to } from "./parts.js";
import { prose } from "./prose.js";
import { api, session } from "./session.js";
import { changed, outdated } from "./store.js";

/**
 * @typedef {object} Draft
 * @property {string} key
 * @property {string} path of the edited object in the API; empty for new objects
 * @property {string} text
 * @property {string} base the text that the edit began with
 * @property {Preview} [preview] of `text`
 * @property {boolean} [isApplying]
 * @property {ReturnType<typeof setTimeout>} [timer]
 * @property {import("./code_editor.js").CodeEditor} [input]
 *
 * @typedef {object} Preview
 * @property {Api.ApplyResponse} [result]
 * @property {Api.PlacementPlan} [plan]
 * @property {import("./session.js").Failure} [error]
 */

/** How long typing must pause before the text is checked, in milliseconds. */
const PAUSE = 400;

const EFFECTS = { create: "created", change: "replaced", move: "moved", remove: "removed" };

/**
 * By context and path. A draft lasts until it is applied or cancelled.
 * @type {Map<string, Draft>}
 */
const drafts = new Map();

const isModified = (/** @type {Draft} */ draft) => draft.text !== draft.base;

addEventListener("beforeunload", (event) => {
  if ([...drafts.values()].some(isModified)) event.preventDefault();
});

/**
 * @param {string} path of the edited object in the API; empty for new objects
 * @param {string} stored its present definition, or an example
 * @param {() => void} leave
 */
export function editor(path, stored, leave) {
  const key = `${session.context} ${path}`;
  const draft = drafts.get(key) ?? { key, path, text: stored, base: stored };
  drafts.set(key, draft);

  // Until the user types, the editor follows the stored definition.
  if (!isModified(draft) && draft.base !== stored) {
    Object.assign(draft, { text: stored, base: stored, preview: undefined });
    draft.input?.setText(stored);
  }

  const hasConflict = stored !== draft.base && !draft.isApplying;
  const canApply = !hasConflict && !draft.isApplying && changesOf(draft.preview).length > 0;
  const cancel = () => {
    drafts.delete(key);
    leave();
  };
  const buttons = [
    button("Cancel", cancel),
    button(draft.isApplying ? "Working..." : "Apply", () => apply(draft), {
      class: "main",
      disabled: !canApply,
    }),
  ];
  return h(
    "div",
    { key, class: "editor" },
    h("div", { class: "code", mount: (/** @type {HTMLElement} */ place) => mount(place, draft) }),
    h(
      "div",
      { class: "effect", role: "status" },
      hasConflict ? conflict(draft, stored) : [h("h2", null, "Preview"), effect(draft)],
      h("div", { key: "buttons", class: "buttons" }, buttons),
    ),
  );
}

/** @param {HTMLElement} place @param {Draft} draft */
function mount(place, draft) {
  const onEdit = (/** @type {string} */ text) => {
    if (text === draft.text) return;
    // The last preview is that of another text, and must not be what Apply confirms.
    Object.assign(draft, { text, preview: undefined });
    clearTimeout(draft.timer);
    draft.timer = setTimeout(() => check(draft), PAUSE);
    changed();
  };

  const opening = openCodeEditor(place, "Definition (YAML)", onEdit).then((input) => {
    if (!place.isConnected) return input;
    draft.input = input;
    input.setText(draft.text);
    // The example for new objects can be applied as it is.
    if (isModified(draft) || !draft.path) check(draft);
    return input;
  }, () => {
    place.textContent = "The editor could not be loaded. Check your connection, and open it again.";
  });
  return () => {
    draft.input = undefined;
    opening.then((input) => input?.destroy());
  };
}

/** @param {Preview} [preview] */
const changesOf = (preview) =>
  (preview?.result?.results ?? []).filter((it) => it.action !== "unchanged");

/** @param {Draft} draft */
function effect(draft) {
  const { preview } = draft;
  if (!preview) {
    const text = "The definition is validated as you type. Nothing changes until you click Apply.";
    return h("p", { class: "dim" }, text);
  }
  if (preview.error) {
    const isAboutText = Boolean(preview.error.details?.length);
    return [problem(preview.error), !isAboutText && button("Check again", () => check(draft))];
  }

  const changes = changesOf(preview).map(({ key, action, changes: fields = [] }) => {
    const name = `${key.kind}/${key.group}/${key.name}`;
    const title = h("strong", null, name, action === "created" && " (new)");
    return h("div", { key: name }, title, fields.map((it) => field(it, brief)));
  });
  const counts = Object.entries(EFFECTS).flatMap(([action, word]) => {
    const count = preview.plan?.replicas?.filter((it) => it.action === action).length;
    return count ? `${count} ${word}` : [];
  });
  return [
    changes.length > 0 ? changes : h("p", null, "No changes."),
    losses(preview.result?.losses),
    counts.length > 0 && h("p", null, `Replicas: ${counts.join(", ")}.`),
    preview.result?.warnings?.map((it) => h("p", { class: "notice" }, prose(it.message))),
  ];
}

/**
 * Shows what someone else has changed since the edit began.
 * @param {Draft} draft
 * @param {string} stored
 */
function conflict(draft, stored) {
  const accept = () => {
    Object.assign(draft, { base: stored, preview: undefined });
    check(draft);
  };
  const lines = lineChanges(draft.base, stored).map(({ line, isAdded }) => {
    const text = h("code", null, `${isAdded ? "+" : "-"} ${line}`);
    return h("div", { class: "field" }, h(isAdded ? "ins" : "del", null, text));
  });
  const advice = "Your text would undo that. Copy the change into it, and continue. " +
    "The preview then lists all that still differs.";
  return h(
    "div",
    { key: "conflict", class: "problem", role: "alert" },
    h("strong", null, "This object was changed while you edited it."),
    lines,
    h("p", null, advice),
    h("div", { class: "buttons" }, button("Continue", accept)),
  );
}

/**
 * Returns the parameter with which an apply fails if the edited object changes before it.
 * @param {Draft} draft
 */
async function ifUnchanged({ path, base }) {
  if (!path) return "";
  // In this order, a change between the two reads shows in the text or fails the apply.
  const { key, revision } = await api(path);
  if (await api(path, { accept: "application/yaml" }) !== base) {
    outdated();
    throw { code: "conflict", message: "nothing was applied, because the object has changed" };
  }
  return `&if_unchanged=${encodeURIComponent(`${key.kind}/${key.group}/${key.name}@${revision}`)}`;
}

/** @param {string} path @param {string} body */
const post = (path, body) => api(path, { method: "POST", type: "application/yaml", body });

/** @param {Draft} draft @param {Preview} preview */
function show(draft, preview) {
  draft.preview = preview;
  draft.input?.mark(preview.error?.details ?? []);
  changed();
}

/** Previews the change with a dry run. @param {Draft} draft */
async function check(draft) {
  const { text, base } = draft;
  /** @type {Preview} */
  const preview = {};
  try {
    [preview.result, preview.plan] = await Promise.all([
      post(`apply?dry_run=true&source=definition${await ifUnchanged(draft)}`, text),
      post("plan?source=definition", text).catch(() => undefined),
    ]);
  } catch (error) {
    preview.error = /** @type {import("./session.js").Failure} */ (error);
  }
  if (text === draft.text && base === draft.base) show(draft, preview);
}

/** @param {Draft} draft */
async function apply(draft) {
  const { text, preview } = draft;
  // A key may have been pressed since the button was drawn.
  if (!preview?.result) return;
  draft.isApplying = true;
  changed();

  try {
    const query = `source=definition&confirmed=${preview.result.confirmation ?? ""}`;
    const { results: [{ key }] } = await post(`apply?${query}${await ifUnchanged(draft)}`, text);
    drafts.delete(draft.key);
    history.replaceState(null, "", to(key.kind, key.group, key.name));
  } catch (error) {
    show(draft, { error: /** @type {import("./session.js").Failure} */ (error) });
  }
  draft.isApplying = false;
  outdated();
}
