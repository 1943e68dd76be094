// The container network as seen by the contacted node, and packet traces.

import { h } from "../dom.js";
import { size } from "../model.js";
import { ago, answered, choose, nothing, pill, table } from "../parts.js";
import { prose } from "../prose.js";
import { ask } from "../store.js";

/** @param {import("../address.js").Address} address */
export function network({ query }) {
  const answer = ask("network", Math.floor(Date.now() / 5000));
  return [h("h1", null, "Network"), answered(answer, (/** @type {Api.NetworkStatus} */ data) => [
    h("p", { class: "dim" }, `Overlay network on ${data.node}: ${data.enabled ? `${data.backend}, ${data.cidr}` : "disabled"}.`),
    (data.problems ?? []).map((text) => h("p", { class: "notice", key: text }, prose(text))),
    trace(query.trace ?? ""),
    h("h2", null, "Peers"),
    data.peers.length === 0 ? nothing(0, "peers") : table("Peers", [
      { title: "Node", width: "minmax(0,1fr)" }, { title: "State", width: "8rem" }, { title: "Endpoint", width: "minmax(0,1.5fr)" }, { title: "Networks", width: "minmax(0,1.5fr)" }, { title: "Received, sent", width: "minmax(0,1fr)" }, { title: "Handshake", width: "6.5rem" },
    ], data.peers, (peer) => ({
      key: peer.name || peer.publicKey, level: peer.alive === false ? "bad" : "good",
      cells: [peer.name || "(external)", peer.alive === false ? pill("bad", "silent") : peer.alive ? pill("good", "up") : pill("busy", "unknown"), h("span", { class: "address" }, peer.endpoint), h("span", { class: "address" }, (peer.allowedIps ?? []).join(", ")), `${size(peer.rxBytes)}, ${size(peer.txBytes)}`, ago(peer.latestHandshake)],
    })),
    data.networks && data.networks.length > 0 && [h("h2", null, "Isolated networks"), table("Networks", [
      { title: "Network", width: "minmax(0,1fr)" }, { title: "Local subnet", width: "minmax(0,1fr)" }, { title: "Nodes", width: "5rem", class: "number" }, { title: "Details", width: "minmax(0,2fr)" },
    ], data.networks, (it) => ({ key: it.network, level: it.problem ? "bad" : "good", cells: [it.network, it.subnet || "none needed", String(it.nodes), prose(it.problem) || (it.internal ? "internal (no external access)" : "")] }))],
  ])];
}

/** @param {string} host */
function trace(host) {
  const submit = (/** @type {any} */ event) => {
    event.preventDefault();
    choose({ trace: event.target.elements.host.value.trim() });
  };
  return [
    h("h2", null, "Packet trace"),
    h("form", { class: "filters", onsubmit: submit }, h("input", { name: "host", class: "find", "data-find": true, "aria-label": "Name, node or address", placeholder: "Name, node or address, such as web.shop", mount: (/** @type {any} */ input) => { input.value = host; } }), h("button", { type: "submit" }, "Trace")),
    host && answered(ask(`network/trace/${encodeURIComponent(host)}`), (/** @type {Api.NetworkTrace} */ data) =>
      h("ol", { class: "steps" }, data.steps.map((step, at) => h("li", { key: String(at) }, pill(step.ok ? "good" : "bad", step.what), " ", prose(step.detail))))),
  ];
}
