// What the cluster publishes: routes with their certificates, as in `smrctl get routes`, and ports.

import { renewButton } from "../actions.js";
import { h } from "../dom.js";
import { certificateState } from "../health.js";
import { matches, natural } from "../model.js";
import { find, nameOf, nodeLinks, nothing, objectLink, pill, table } from "../parts.js";
import { prose } from "../prose.js";
import { byNumber, listensAt, portText, publishedPorts, routeUrl } from "../published.js";
import { lists, polled } from "../store.js";

const ROUTES = [
  { title: "Route", width: "minmax(0,2fr)" }, { title: "Workload", width: "minmax(0,1.1fr)" }, { title: "Backend", width: "minmax(0,1.3fr)" },
  { title: "Certificate", width: "minmax(0,3fr)" }, { title: "", width: "5rem", class: "buttons" },
];

const PORTS = [
  { title: "Port", width: "minmax(0,2fr)" }, { title: "Workload", width: "minmax(0,1.1fr)" }, { title: "Backend", width: "minmax(0,1.3fr)" },
  { title: "Published on", width: "minmax(0,3fr)" }, { title: "", width: "5rem", class: "buttons" },
];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function routes({ query }, known) {
  const { find: text = "" } = query;
  const status = polled("routes");
  const all = [...lists.routes].sort(([one], [other]) => natural(one, other)).map(([, route]) => route);
  const found = all.filter((route) => {
    const { group, name } = nameOf("containers", route.object.group, route.object.name);
    return matches(text, routeUrl(route, Boolean(route.certificate)), `${group}/${name}`, route.redirect, route.target);
  });
  const ports = known.workloads.flatMap((work) => publishedPorts(work).map((port) => ({ ...port, work }))).sort(byNumber);
  const foundPorts = ports.filter((port) => matches(text, portText(port), port.work.title, ...port.nodes));
  // One search covers both tables, so a table without matches is left out.
  const isEmpty = found.length + foundPorts.length === 0;
  return [
    h("h1", null, "Routes and ports"),
    status?.problem && h("p", { key: "problem", class: "notice" }, "Routes cannot be loaded: ", prose(status.problem.message)),
    h("div", { class: "filters" }, find(text, "Search host, port, workload, node")),
    text && isEmpty && status && nothing(all.length + ports.length, "routes or ports"),
    (!text || found.length > 0) && h("section", { key: "routes" }, h("h2", null, "Routes"),
      found.length > 0 ? table("Routes", ROUTES, found, (route) => routeRow(route, known.now))
        : status ? !status.problem && nothing(0, "routes") : h("p", { class: "dim" }, "Loading...")),
    (!text || foundPorts.length > 0) && h("section", { key: "ports" }, h("h2", null, "Published ports"),
      foundPorts.length > 0 ? table("Published ports", PORTS, foundPorts, portRow) : nothing(0, "published ports")),
  ];
}

/** @param {number} ready @param {number} wanted */
const readiness = (ready, wanted) => (ready === 0 ? pill(wanted > 0 ? "bad" : "warn", "none ready") : `${ready} of ${wanted} ready`);

/** Renders a route's URL, as a link unless the host is a wildcard. @param {{host: string, path?: string}} route @param {boolean} hasTls */
export function routeLink(route, hasTls) {
  const url = routeUrl(route, hasTls);
  return route.host.includes("*") ? h("span", { class: "address" }, url) : h("a", { class: "address", href: url, target: "_blank", rel: "noopener noreferrer" }, url);
}

/** Renders the state of a host's certificate. @param {string} host @param {Api.RouteCertificate} certificate @param {number} now */
export function certificateOf(host, certificate, now) {
  const alert = [...lists.alerts.values()].find(({ subject }) => subject.kind === "routes" && subject.name === host);
  const { level, state, text } = certificateState(certificate, alert, now);
  return [pill(level, state), text && [" ", prose(text)]];
}

/** @param {Api.RouteView} route @param {number} now */
function routeRow(route, now) {
  const { host, path = "", object, redirect, target, certificate, guards = [], problem, maintenance } = route;
  return {
    key: host + path,
    cells: [
      [routeLink(route, Boolean(certificate)), guards.length > 0 && h("span", { class: "dim" }, ` ${guards.join(", ")}`)],
      objectLink("containers", object.group, object.name),
      problem ? [pill("bad", "unavailable"), ` ${problem}`] : maintenance ? [pill("warn", "maintenance"), ` ${maintenance}`]
        : redirect ? `redirects to ${redirect}` : target ? `forwards to ${target}` : readiness(route.ready, route.replicas),
      certificate ? certificateOf(host, certificate, now) : h("span", { class: "dim" }, "none (plain HTTP)"),
      renewButton(route),
    ],
  };
}

/** @param {import("../published.js").Published} port */
export const publishedOn = (port) => (port.isIngress ? "every node" : port.nodes.length > 0 ? nodeLinks(port.nodes) : "the node of each replica");

/** @param {import("../published.js").Published & {work: import("../model.js").Workload}} port */
function portRow(port) {
  const { work } = port;
  return {
    key: `${work.key} ${portText(port)}`,
    cells: [
      [h("span", { class: "address name" }, listensAt(port)), h("span", { class: "dim" }, " to ", h("span", { class: "address" }, port.container))],
      objectLink("containers", work.group, work.name),
      readiness(work.ready, work.wanted),
      publishedOn(port),
      null,
    ],
  };
}
