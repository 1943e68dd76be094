// Explains for each node why a replica is not placed on it.

import { h } from "./dom.js";
import { answered, pill } from "./parts.js";
import { prose } from "./prose.js";
import { ask } from "./store.js";

/** @param {string} group @param {string} name of an object or replica @param {unknown} version refetched when it changes */
export function why(group, name, version) {
  const answer = ask(`explain/${encodeURIComponent(group)}/${encodeURIComponent(name)}`, version);
  return h("div", { class: "why" }, answered(answer, (/** @type {Api.PlacementExplanation} */ data) => {
    const placed = data.replicas.find((it) => it.name === data.about);
    return [
      placed?.reason && h("p", null, prose(placed.reason.message)),
      h("p", { class: "dim" }, "Placement rule: ", prose(data.rule)),
      h("ul", { class: "verdicts" }, data.nodes.map((node) =>
        h("li", { key: String(node.id) },
          node.chosen ? pill("good", "chosen") : node.fits ? pill("busy", "fits") : pill("bad", "refused"),
          h("strong", null, node.name),
          h("span", null, node.refusals?.length
            ? node.refusals.map((it) => h("span", { class: "refusal" }, h("b", null, it.filter), ": ", prose(it.message)))
            : node.score)))),
    ];
  }));
}
