// Confirmation dialogs, which show an action's effect and equivalent command and let the user cancel.

import { h } from "./dom.js";
import { command, problem } from "./parts.js";
import { changed, outdated } from "./store.js";

/** @typedef {import("./dom.js").Child} Child */

/**
 * @typedef {{title: string, effect?: () => Child, action?: string, danger?: boolean, typed?: string,
 *   command?: () => string, run?: () => Promise<unknown>, wide?: boolean, stays?: boolean}} Question
 */

/** @type {(Question & {busy?: boolean, text?: string, error?: any}) | null} */
let open = null;

/** @param {Question} question */
export function question(question) {
  open = { ...question };
  changed();
  return open;
}

/** Returns whether a dialog is still open. @param {Question} asked the result of `question` */
export const isShown = (asked) => open === asked;

export function close() {
  open = null;
  changed();
}

/** Runs an action without confirmation, and opens a dialog only if it fails. @param {() => Promise<unknown>} run */
export async function now(run) {
  try {
    await run();
    outdated();
  } catch (error) {
    open = { title: "Action failed", error };
    changed();
  }
}

async function act() {
  const asked = open;
  if (!asked?.run || asked.busy) return;
  asked.busy = true;
  asked.error = undefined;
  changed();
  try {
    await asked.run();
    if (open === asked && !asked.stays) open = null;
    outdated();
  } catch (error) {
    asked.error = error;
  }
  asked.busy = false;
  changed();
}

/** Selects the field's text too, so that typing replaces it. @param {any} place */
function focusFirst(place) {
  const first = place.querySelector("[data-first]");
  first?.focus();
  first?.select?.();
}

/** Renders the open dialog, if any. */
export function dialog() {
  const asked = open;
  if (!asked) return null;
  const unsure = asked.typed !== undefined && asked.text !== asked.typed;
  const show = (/** @type {any} */ place) => {
    const before = /** @type {HTMLElement | null} */ (document.activeElement);
    place.showModal();
    return () => before?.isConnected && before.focus();
  };
  return h("dialog", { key: "dialog", class: asked.wide ? "wide" : undefined, "aria-labelledby": "question", onclose: close },
    h("form", { key: asked.title, method: "dialog", onsubmit: (/** @type {Event} */ event) => { event.preventDefault(); act(); } },
      h("h2", { id: "question" }, asked.title),
      asked.effect?.(),
      asked.error && problem(asked.error),
      asked.typed !== undefined && h("label", { class: "typed" }, h("span", null, "Type ", h("code", null, asked.typed), " to confirm"),
        h("input", { value: asked.text ?? "", autocomplete: "off", oninput: (/** @type {any} */ event) => { asked.text = event.target.value; changed(); } })),
      asked.command && h("details", null, h("summary", null, "Equivalent command"), command(asked.command())),
      h("div", { class: "buttons" },
        h("button", { type: "button", onclick: close, "data-first": asked.danger }, asked.action ? "Cancel" : "Close"),
        asked.action && h("button", { type: "submit", class: asked.danger ? "danger" : "main", disabled: unsure || asked.busy }, asked.busy ? "Working..." : asked.action))),
    h("span", { key: "show", class: "unseen", mount: (/** @type {any} */ place) => show(place.closest("dialog")) }),
    // One question may lead to another in the same dialog.
    h("span", { key: `focus ${asked.title}`, class: "unseen", mount: (/** @type {any} */ place) => focusFirst(place.closest("dialog")) }));
}
