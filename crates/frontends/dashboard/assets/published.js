// The addresses at which clients reach a workload: published ports and routes. Pure functions.

import { natural } from "./model.js";

/**
 * `host` is a port or a range, perhaps after an address. `nodes` is empty for a port on every node.
 * @typedef {{host: string, container: string, isIngress: boolean, nodes: string[]}} Published
 */

/** Returns the first and last number of `8080`, `[::1]:8080` or `8000-8010/udp`. @param {string} port */
function bounds(port) {
  const [first, last] = port.slice(port.lastIndexOf(":") + 1).split("/")[0].split("-").map(Number);
  return [first, last ?? first];
}

/** @param {string} container */
const withProtocol = (container) => (container.includes("/") ? container : `${container}/tcp`);

/** Returns whether Docker chooses the host port, freely or from a range. @param {Api.PortMapping} port */
function isChosenByDocker({ host = "", container, mode }) {
  const [first, last] = bounds(host);
  return mode !== "ingress" && (first === 0 || (last > first && !container.includes("-")));
}

/** Returns the ports of a workload as its replicas publish them, or as defined while none does. @param {import("./model.js").Workload} work */
export function publishedPorts(work) {
  /** @type {Map<string, Published>} */
  const all = new Map();
  const add = (/** @type {Api.PortMapping} */ { host = "", container, mode }, /** @type {string} */ node) => {
    const port = { host, container: withProtocol(container), isIngress: mode === "ingress", nodes: /** @type {string[]} */ ([]) };
    const key = portText(port);
    const known = all.get(key) ?? port;
    if (node && !known.isIngress && !known.nodes.includes(node)) known.nodes.push(node);
    all.set(key, known);
  };
  const isFixed = (/** @type {Api.PortMapping} */ port) => Boolean(port.host) && !isChosenByDocker(port);
  for (const status of work.replicas) {
    const fixed = (status.ports ?? []).filter(isFixed);
    for (const port of fixed) add(port, status.node);
    for (const { address = "", host, container, protocol } of status.container?.ports ?? []) {
      const isListed = (/** @type {Api.PortMapping} */ port) => {
        const [first, last] = bounds(port.host ?? "");
        return withProtocol(port.container).endsWith(`/${protocol}`) && first <= Number(host) && Number(host) <= last;
      };
      if (!host || fixed.some(isListed)) continue;
      // Docker reports a port on all addresses once for IPv4 and once for IPv6.
      const prefix = ["", "0.0.0.0", "::"].includes(address) ? "" : `${bracketed(address)}:`;
      add({ host: `${prefix}${host}`, container: `${container}/${protocol}` }, status.node);
    }
  }
  if (all.size === 0) for (const port of (work.object?.definition.spec.ports ?? []).filter(isFixed)) add(port, "");
  return [...all.values()].map((port) => ({ ...port, nodes: port.nodes.sort(natural) })).sort(byNumber);
}

/** @param {Published} one @param {Published} other */
export const byNumber = (one, other) => bounds(one.host)[0] - bounds(other.host)[0];

/**
 * Formats where a port listens: `*:8080` on every node, `:8080` on a replica's node, or with its address.
 * @param {Published} port
 */
export const listensAt = ({ host, isIngress }) => (host.includes(":") ? host : `${isIngress ? "*" : ""}:${host}`);

/** Formats a port with its destination. @param {Published} port */
export const portText = (port) => `${listensAt(port)}->${port.container}`;

/** @param {string} host */
const bracketed = (host) => (host.includes(":") ? `[${host}]` : host);

/** @param {{host: string, path?: string}} route @param {boolean} hasTls */
export const routeUrl = ({ host, path = "" }, hasTls) => `${hasTls ? "https" : "http"}://${bracketed(host)}${path}`;

/** Returns the hosts of a workload's routes. @param {import("./model.js").Workload} work @returns {string[]} */
export const hostsOf = (work) => [...new Set(/** @type {{host: string}[]} */ (work.object?.definition.spec.routes ?? []).map((route) => route.host))];
