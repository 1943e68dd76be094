// One workload: its replicas with their reasons, its history and rollback.

import { goBack, remove, replicaName, restart, restartReplica, rollout, runCommand, scale } from "../actions.js";
import { h } from "../dom.js";
import { canScale, composeProject, fullName, inProgress, isDockerContainer, shortName, shownState } from "../model.js";
import { ago, answered, bar, button, choose, link, nothing, pill, table, tabs, to } from "../parts.js";
import { needRow } from "../problems.js";
import { prose } from "../prose.js";
import { portText, publishedPorts } from "../published.js";
import { may } from "../session.js";
import { ask, lists } from "../store.js";
import { usedByWorkload } from "../usage.js";
import { why } from "../why.js";
import { eventLine, isOf } from "./events.js";
import { jobs } from "./jobs.js";
import { logs } from "./logs.js";
import { definition } from "./object.js";
import { certificateOf, publishedOn, routeLink } from "./routes.js";
import { volumeSection } from "./volumes.js";

/** @typedef {import("../model.js").Workload} Workload */

/** @type {[string, string][]} */
const VIEWS = [["", "Replicas"], ["logs", "Logs"], ["changes", "History"], ["definition", "Definition"], ["events", "Events"]];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function workload(address, known) {
  const { view, query } = address;
  const wanted = `${address.group}/${address.name}`;
  const work = known.workloads.find((work) => work.key === wanted) ??
    known.workloads.find((work) => work.title === wanted || `${work.group}/${work.object?.definition.spec.engineName}` === wanted);
  if (!work) return [h("h1", null, wanted), h("p", null, "Workload not found. It may have been deleted. ", link(to("workloads"), "All workloads"))];
  const { group, name, shown } = work;
  const state = shownState(work.summary.standing, known.uncertainty);
  const needs = known.needs.filter((need) => need.workloads.includes(work.key) && !(need.title === "rollout" && need.state === "paused")).slice(0, view === "" ? 5 : 0);
  const owner = work.object?.definition.meta.owner;
  const views = {
    "": () => [replicas(work, query.why), volumeSection([work]), jobs([work], query)],
    logs: () => logs(address, work),
    changes: () => changes(work),
    definition: () => definition("containers", group, name, work.object?.revision, owner),
    events: () => events(work),
  };
  return [
    h("div", { class: "title" },
      h("h1", null, h("a", { class: "dim", href: to("projects", shown.group) }, shown.group), " / ", shown.name),
      pill(work.level, state),
      !work.object?.definition.spec.schedule && h("span", null, `${work.ready} of ${work.wanted} ready`),
      may("change") && work.object && h("div", { class: "buttons" },
        button("Restart", () => restart(work)),
        canScale(work) && button("Scale", () => scale(work)),
        h("details", { class: "more" }, h("summary", null, "More"), h("div", null, button("Delete", () => remove("containers", group, name, work.replicas.length), { class: "danger" }))))),
    h("p", { class: "dim facts-line" }, h("span", { class: "image" }, work.image), work.object && [`, generation ${work.generation}, changed `, ago(work.object.updated), " ago"],
      owner && [", from ", link(to("gitops", owner.group, owner.name), `gitops/${owner.group}/${owner.name}`)]),
    origin(work),
    serviceAddresses(work),
    ports(work),
    routes(work),
    certificates(work, needs, known.now),
    usedByWorkload(work),
    tabs(view, VIEWS, ["containers", group, name]),
    needs.map((need) => needRow(need, known)),
    progress(work),
    (views[/** @type {""} */ (view)] ?? views[""])(),
  ];
}

/** Renders the name that the `docker` command uses for a container. @param {Workload} work */
function origin({ object }) {
  const { engineName, labels } = object?.definition.spec ?? {};
  const [project, service] = [composeProject(object), labels?.["com.docker.compose.service"]];
  return engineName && h("p", { class: "dim facts-line" }, "Docker container ", h("span", { class: "address" }, engineName),
    project && `, ${service ? `service ${service} of` : "in"} the Compose project ${project}`);
}

/** Renders the virtual IPs, one per network. @param {Workload} work */
function serviceAddresses(work) {
  if (!work.object) return null;
  const path = `objects/containers/${encodeURIComponent(work.group)}/${encodeURIComponent(work.name)}`;
  // Poll, because addresses are assigned shortly after the object is created, without an event.
  const { data } = ask(path, `${work.object.revision} ${Math.floor(Date.now() / 15_000)}`);
  const addresses = Object.entries(/** @type {Api.Object | undefined} */ (data)?.serviceAddresses ?? {});
  return addresses.length > 0 && h("p", { class: "dim facts-line" }, "Virtual IP ", addresses.map(([network, address], at) => [at > 0 && ", ", h("span", { class: "address" }, address), ` on ${network}`]));
}

/** Renders the published ports. @param {Workload} work */
function ports(work) {
  const all = publishedPorts(work);
  return all.length > 0 && h("p", { class: "dim facts-line" }, "Ports ", all.map((port, at) => [at > 0 && "; ", h("span", { class: "address" }, portText(port)), " on ", publishedOn(port)]));
}

/** Renders the routes, each with its destination unless that is the replicas. @param {Workload} work */
function routes(work) {
  /** @type {{host: string, path?: string, tls?: string, redirect?: string, target?: string}[]} */
  const all = work.object?.definition.spec.routes ?? [];
  return all.length > 0 && h("p", { class: "dim facts-line" }, "Routes ", all.map(({ host, path, tls, redirect, target }, at) => [
    at > 0 && ", ",
    routeLink({ host, path }, tls !== "off"),
    redirect ? ` redirects to ${redirect}` : target ? ` forwards to ${target}` : null,
  ]));
}

/** Renders the certificate of each host that is not among the problems shown. @param {Workload} work @param {import("../model.js").Need[]} shown @param {number} now */
function certificates(work, shown, now) {
  const own = [...lists.routes.values()].filter(({ host, object }) =>
    object.group === work.group && object.name === work.name && !shown.some((need) => need.kind === "routes" && need.name === host));
  return [...new Map(own.map((route) => [route.host, route.certificate]))].map(([host, certificate]) =>
    certificate && h("p", { class: "dim facts-line", key: host }, "Certificate for ", h("span", { class: "address" }, host), " ", certificateOf(host, certificate, now)));
}

/** Renders the progress of a rollout. @param {Workload} work */
function progress(work) {
  const { replicas: { length }, summary: { updated } } = work;
  const now = inProgress(work.rollout);
  if (!now || now.to > work.generation) return null;
  const acts = { updating: ["pause", "Pause"], paused: ["resume", "Resume"], canary: ["promote", "Promote"], rolling_back: ["pause", "Pause"] };
  const [act, title] = acts[/** @type {"paused"} */ (now.state)];
  return h("div", { class: "change" },
    h("strong", null, `Generation ${now.from} to ${now.to}`), pill(now.state === "paused" ? "warn" : "busy", now.state),
    bar(updated / Math.max(1, length), `${updated} of ${length} replicas${now.failed?.length ? `, ${now.failed.length} failed` : ""}`),
    now.message && h("span", null, prose(now.message)),
    may("change") && h("span", { class: "buttons" }, button(title, () => rollout(work, act)), !now.restored && button(`Roll back to ${now.from}`, () => goBack(work, now.from))));
}

const COLUMNS = [
  { title: "Replica", width: "minmax(0,1fr)" }, { title: "State", width: "minmax(0,1fr)" }, { title: "Duration", width: "4.5rem" }, { title: "Node", width: "minmax(0,1fr)" },
  { title: "Restarts", width: "5rem", class: "number" }, { title: "Address", width: "minmax(0,1fr)" }, { title: "Reason", width: "minmax(0,2fr)" }, { title: "", width: "14.5rem", class: "buttons" },
];

/** @param {Workload} work @param {string} [open] */
function replicas(work, open) {
  if (work.replicas.length === 0) return nothing(0, "replicas");
  const placement = h("details", { class: "placement" }, h("summary", null, "Explain placement"), open === "placement" && why(work.group, work.name, work.nodes.join()));
  placement.props.ontoggle = (/** @type {any} */ event) => event.target.open !== (open === "placement") && choose({ why: event.target.open ? "placement" : "" });
  placement.props.open = open === "placement";
  const standingOf = (/** @type {Api.ReplicaStatus} */ status) => work.summary.replicas[status.key.index];
  return [table("Replicas", COLUMNS, work.replicas, (status) => {
    const name = fullName(status);
    const title = replicaName(work.group, name);
    const { level, state, text, since } = standingOf(status);
    const isOpen = open === name;
    const logs = `${to("containers", work.group, work.name, "logs")}?r=${encodeURIComponent(name)}`;
    const old = status.generation > 0 && status.generation < work.generation;
    return {
      key: name,
      level,
      cells: [
        h("a", { href: logs, class: "name" }, isDockerContainer(work.object) ? title : shortName(status)),
        pill(level, state),
        ago(since),
        status.node && link(to("nodes", status.node), status.node),
        String(status.restarts),
        h("span", { class: "address" }, Object.values(status.serving ?? status.addresses ?? {})[0] ?? ""),
        [prose(text), status.retryAt && Date.parse(status.retryAt) > Date.now() && [" retrying in ", ago(status.retryAt)], old && h("span", { class: "dim" }, ` still on generation ${status.generation}`)],
        [
          status.startedAt && h("a", { href: logs, "aria-label": `Logs of ${title}` }, "Logs"),
          !status.node && h("button", { type: "button", "aria-expanded": String(isOpen), "aria-label": `Explain why ${title} is not scheduled`, onclick: () => choose({ why: isOpen ? "" : name }) }, "Explain"),
          may("change") && status.engineState === "running" && button("Run...", () => runCommand(work.group, name), { label: `Run a command in ${title}` }),
          may("change") && status.node && button("Restart", () => restartReplica(work.group, name), { label: `Restart ${title}` }),
        ],
      ],
      below: isOpen && why(work.group, name, status.since),
    };
  // Always redraw an expanded row, because its content comes from a separate request.
  }, (status) => (open === fullName(status) ? String(Math.random()) : `${JSON.stringify(standingOf(status))} ${work.generation}`)), placement];
}

/** @param {Workload} work */
function changes(work) {
  const version = `${work.generation} ${work.summary.updated} ${work.rollout?.state}`;
  const answer = ask(`rollouts/${encodeURIComponent(work.group)}/${encodeURIComponent(work.name)}`, version);
  return answered(answer, (/** @type {any} */ data) => table("History", [
    { title: "Generation", width: "6.5rem" }, { title: "Age", width: "6rem" }, { title: "Author", width: "minmax(0,1fr)" }, { title: "Changes", width: "minmax(0,3fr)" },
    { title: "Outcome", width: "7rem" }, { title: "", width: "9rem", class: "buttons" },
  ], data.history, (/** @type {any} */ entry) => ({
    key: String(entry.generation),
    cells: [
      [String(entry.generation), entry.current && h("strong", null, " (current)")], ago(entry.time), entry.by || "unknown",
      entry.message ? h("code", null, entry.message) : h("span", { class: "dim" }, "oldest retained generation"),
      [entry.outcome?.replace("_", " "), entry.restores && h("span", { class: "dim" }, ` copy of ${entry.restores}`)],
      !entry.current && entry.outcome !== "failed" && may("change") && button(`Roll back to ${entry.generation}`, () => goBack(work, entry.generation)),
    ],
  })));
}

/** @param {Workload} work */
function events(work) {
  const found = [...lists.events.values()].filter((event) => isOf(event, work.group, work.name)).reverse();
  return found.length ? h("div", { class: "events" }, found.map(eventLine)) : nothing(0, "recent events");
}
