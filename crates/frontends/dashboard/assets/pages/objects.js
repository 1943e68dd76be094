// Every object of every kind.

import { h } from "../dom.js";
import { editor } from "../editor.js";
import { matches } from "../model.js";
import { answered, choose, find, link, nameOf, nothing, objectLink, select, table, to } from "../parts.js";
import { may } from "../session.js";
import { ask, versions } from "../store.js";

const EXAMPLE = "kind: containers\nmeta: {group: demo, name: web}\nspec:\n  image: nginx\n  ports: [{container: '80', host: '8080'}]\n";

/** @param {import("../address.js").Address} address */
export function objects({ query }) {
  const { find: text = "", kind = "", group = "" } = query;
  if (query.new && may("change")) return [h("h1", null, "New objects"), editor("", EXAMPLE, () => choose({ new: "" }))];
  // Every apply and delete produces an event, which triggers a refetch.
  const answer = ask("objects?names=true", versions.events);
  return [
    h("div", { class: "title" }, h("h1", null, "Objects"), may("change") && link(`${to("objects")}?new=1`, "New")),
    answered(answer, (/** @type {Api.ObjectList} */ data) => {
      const all = data.items.map((it) => ({ ...it, shown: nameOf(it.key.kind, it.key.group, it.key.name) }));
      const found = all.filter(({ key, shown }) => (!kind || key.kind === kind) && (!group || shown.group === group) && matches(text, key.kind, key.group, key.name, `${shown.group}/${shown.name}`));
      /** @param {string[]} values @returns {[string, string][]} */
      const options = (values) => [["", "all"], ...[...new Set(values)].sort().map((value) => /** @type {[string, string]} */ ([value, value]))];
      return [
        h("div", { class: "filters" }, find(text, "Search kind, group, name"),
          select("Kind", "kind", kind, options(all.map((it) => it.key.kind))),
          select("Group", "group", group, options(all.map((it) => it.shown.group)))),
        found.length === 0 ? nothing(all.length, "objects") : table("Objects", [
          { title: "Object", width: "minmax(0,2fr)" }, { title: "Kind", width: "minmax(0,1fr)" }, { title: "Generation", width: "6.5rem", class: "number" }, { title: "Changed", width: "minmax(0,1fr)" },
        ], found, ({ key, generation, updated }) => ({
          key: `${key.prefix} ${key.kind} ${key.group} ${key.name}`,
          cells: [objectLink(key.kind, key.group, key.name), key.kind, String(generation), h("time", { time: updated })],
        })),
      ];
    }),
  ];
}
