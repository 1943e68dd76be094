// Appearance settings and the signed-in user.

import { h } from "../dom.js";
import { areOn, switchKeys } from "../keys.js";
import { ago, button } from "../parts.js";
import { atNode, session, signOut, userWith } from "../session.js";
import { changed } from "../store.js";

const THEME = "smr.theme";

/** Applies the `light`, `dark` or system theme. */
export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? "system";
}

export function settings() {
  const theme = localStorage.getItem(THEME) ?? "system";
  const choose = (/** @type {any} */ event) => {
    localStorage.setItem(THEME, event.target.value);
    applyTheme();
  };
  const leave = () => {
    signOut();
    location.reload();
  };
  /** @type {[string, import("../dom.js").Child][]} */
  const facts = [
    ["User", `${userWith(session.role)}${session.readOnly ? ", read-only" : ""}`],
    [atNode ? "Session expires in" : "Certificate expires in", ago(session.expires)], ["Cluster", `${session.context}, ${session.api}`], ["Version", `smr ${session.version}`],
  ];
  return [
    h("h1", null, "Settings"),
    h("div", { class: "filters" },
      h("label", { class: "select" }, h("span", null, "Theme"), h("select", { onchange: choose }, ["system", "light", "dark"].map((name) => h("option", { key: name, value: name, selected: name === theme }, name)))),
      h("label", { class: "check" }, h("input", { type: "checkbox", checked: areOn(), onchange: (/** @type {any} */ event) => { switchKeys(event.target.checked); changed(); } }), "Keyboard shortcuts (? lists them)")),
    h("dl", { class: "facts" }, facts.flatMap(([title, value]) => [h("dt", null, title), h("dd", null, value)])),
    button("Sign out", leave),
  ];
}
