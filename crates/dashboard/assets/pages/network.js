// The container network as seen by the contacted node, and packet traces.

import { h } from "../dom.js";
import { size } from "../model.js";
import { ago, answered, choose, nothing, pill, table } from "../parts.js";
import { ask } from "../store.js";

/** @param {import("../address.js").Address} address */
export function network({ query }) {
  const answer = ask("network", Math.floor(Date.now() / 5000));
  return [h("h1", null, "Network"), answered(answer, (/** @type {Api.NetworkStatus} */ data) => [
    h("p", { class: "dim" }, `As ${data.node} sees it: ${data.enabled ? `${data.backend}, ${data.cidr}` : "this node takes no part in the network between nodes"}.`),
    (data.problems ?? []).map((text) => h("p", { class: "notice", key: text }, text)),
    trace(query.trace ?? ""),
    h("h2", null, "Between nodes"),
    data.peers.length === 0 ? nothing(0, "other nodes in it") : table("Peers", [
      { title: "Node", width: "minmax(0,1fr)" }, { title: "State", width: "8rem" }, { title: "Reached at", width: "minmax(0,1.5fr)" }, { title: "Networks", width: "minmax(0,1.5fr)" }, { title: "Received, sent", width: "minmax(0,1fr)" }, { title: "Keys agreed", width: "6.5rem" },
    ], data.peers, (peer) => ({
      key: peer.name || peer.publicKey, level: peer.alive === false ? "bad" : "good",
      cells: [peer.name || "a foreign peer", peer.alive === false ? pill("bad", "silent") : peer.alive ? pill("good", "answers") : pill("busy", "not tried"), h("span", { class: "address" }, peer.endpoint), h("span", { class: "address" }, (peer.allowedIps ?? []).join(", ")), `${size(peer.rxBytes)}, ${size(peer.txBytes)}`, ago(peer.latestHandshake)],
    })),
    data.networks && data.networks.length > 0 && [h("h2", null, "Networks of their own"), table("Networks", [
      { title: "Network", width: "minmax(0,1fr)" }, { title: "Subnet here", width: "minmax(0,1fr)" }, { title: "Nodes", width: "5rem", class: "number" }, { title: "What is the matter", width: "minmax(0,2fr)" },
    ], data.networks, (it) => ({ key: it.network, level: it.problem ? "bad" : "good", cells: [it.network, it.subnet || "none needed", String(it.nodes), it.problem || (it.internal ? "no way out of it" : "")] }))],
  ])];
}

/** @param {string} host */
function trace(host) {
  const submit = (/** @type {any} */ event) => {
    event.preventDefault();
    choose({ trace: event.target.elements.host.value.trim() });
  };
  return [
    h("h2", null, "The way of a packet"),
    h("form", { class: "filters", onsubmit: submit }, h("input", { name: "host", class: "find", "data-find": true, "aria-label": "Name, node or address", placeholder: "Name, node or address, such as web.shop.private", mount: (/** @type {any} */ input) => { input.value = host; } }), h("button", { type: "submit" }, "Trace")),
    host && answered(ask(`network/trace/${encodeURIComponent(host)}`), (/** @type {Api.NetworkTrace} */ data) =>
      h("ol", { class: "steps" }, data.steps.map((step, at) => h("li", { key: String(at) }, pill(step.ok ? "good" : "bad", step.what), " ", step.detail)))),
  ];
}
