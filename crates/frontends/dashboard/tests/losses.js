// Tests that the pages show what a change takes away; `modules.rs` runs them. A page returns its
// elements as data, so it needs only a few of the browser's globals.

import assert from "node:assert/strict";
import { registerHooks } from "node:module";
import { test } from "node:test";

const browser = {
  location: new URL("http://dashboard.test/prod/gitops"),
  localStorage: { getItem: () => "" },
  history: { replaceState() {} },
  addEventListener() {},
  // The pages' clock would keep Node.js running.
  setInterval() {},
  requestAnimationFrame: queueMicrotask,
};
for (const [name, value] of Object.entries(browser)) {
  Object.defineProperty(globalThis, name, { value });
}

// CodeMirror needs a real browser. Its stand-in lets a test type with `place.type`.
const source = `export async function openCodeEditor(place, label, type) {
  place.type = type;
  return { setText() {}, mark() {} };
}`;
registerHooks({
  load(url, context, next) {
    const isStandIn = url.endsWith("/code_editor.js");
    return isStandIn ? { format: "module", source, shortCircuit: true } : next(url, context);
  },
});

const { lists, onChange, versions } = await import("../assets/store.js");
const { gitops } = await import("../assets/pages/gitops.js");
const { editor } = await import("../assets/editor.js");

const elements = (page) =>
  [page].flat(9).filter(Boolean).flatMap((it) => [it, ...elements(it.children)]);
const text = (page) => elements(page).map((it) => it.props.text ?? "").join("");

const key = { kind: "containers", group: "shop", name: "web" };
const losing = (what) => [{ key, subject: "route", message: `web loses ${what}` }];

test("a repository shows the losses of its next sync and of its earlier ones", () => {
  const sync = (time, what) => ({ time, commit: { id: "abc", subject: "" }, losses: losing(what) });
  lists.gitops.set("g/app", {
    key: { kind: "gitops", group: "g", name: "app" },
    status: {
      state: "drifted",
      objects: [{ key, state: "drifted", losses: losing("its route") }],
      synced: sync("2026-01-02T00:00:00Z", "its backup"),
      history: [sync("2026-01-01T00:00:00Z", "its standby")],
    },
  });
  versions.gitops++;

  const shown = text(gitops({ group: "g", name: "app", query: {} }, { workloads: [] }));
  for (const what of ["route", "backup", "standby"]) {
    assert.match(shown, new RegExp(`web loses its ${what}`));
  }
});

test("the editor shows the losses of its preview, and applies no more than those", async () => {
  const requests = [];
  globalThis.fetch = async (url) => {
    requests.push(url);
    const results = [{ key, action: "updated" }];
    return Response.json({ results, losses: losing("its route"), confirmation: "d1" });
  };
  const page = () => editor("", "", () => null);

  const place = {};
  elements(page()).find((it) => it.props.mount).props.mount(place);
  place.type("edited");
  while (text(page()).includes("validated as you type")) await new Promise(onChange);
  assert.match(text(page()), /web loses its route/);

  const apply = elements(page()).find((it) => it.tag === "button" && text(it) === "Apply");
  await apply.props.onclick();
  assert.match(requests.at(-1), /apply\?source=definition&confirmed=d1$/);
});
