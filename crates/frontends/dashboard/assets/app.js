// The application shell: sign-in, navigation and connection status.

import { read } from "./address.js";
import { dialog } from "./dialog.js";
import { h, render } from "./dom.js";
import { needs, uncertainty } from "./health.js";
import { listen } from "./keys.js";
import { reuse, streamProblem, workloads } from "./model.js";
import { navigation } from "./navigation.js";
import { alerts } from "./pages/alerts.js";
import { events } from "./pages/events.js";
import { gitops } from "./pages/gitops.js";
import { network } from "./pages/network.js";
import { nodes } from "./pages/nodes.js";
import { object } from "./pages/object.js";
import { objects } from "./pages/objects.js";
import { overview } from "./pages/overview.js";
import { project } from "./pages/project.js";
import { projects } from "./pages/projects.js";
import { routes } from "./pages/routes.js";
import { applyTheme, settings } from "./pages/settings.js";
import { volumes } from "./pages/volumes.js";
import { workload } from "./pages/workload.js";
import { workloads as workloadPage } from "./pages/workloads.js";
import { ago, command, go, problem, to } from "./parts.js";
import { prose } from "./prose.js";
import { atNode, isTransient, linkCommand, openSession, session, signIn, token, userWith } from "./session.js";
import { changed, connect, derived, link, lists, onChange, polled, prepare, stream } from "./store.js";
import { allServices } from "./summary.js";

/** @type {Record<string, (address: import("./address.js").Address, known: Known) => import("./dom.js").Child>} */
const PAGES = { overview, projects, volumes, workloads: workloadPage, workload, objects, object, gitops, nodes, network, routes, alerts, events, settings };

/**
 * `uncertainty` is the reason why there may be problems that `needs` lacks, or "".
 * @typedef {{workloads: import("./model.js").Workload[], needs: import("./model.js").Need[], uncertainty: string, now: number}} Known
 */

const app = /** @type {HTMLElement} */ (document.getElementById("app"));

/** @type {any} */
let failure = null;
let opening = "";
let shown = "";
let said = 0;

/** @type {import("./model.js").Workload[]} */
let before = [];

const known = derived(["objects", "replicas", "rollouts", "problems", "summary"], () => {
  const found = needs(lists.problems.values());
  before = reuse(before, workloads(allServices(), lists.objects, lists.replicas, lists.rollouts));
  return { workloads: before, needs: found };
});

/** Opens the context named in the URL. */
async function start() {
  const { context } = read(location.pathname);
  opening = context;
  failure = null;
  try {
    prepare();
    await signIn();
    const isFirst = !session.context && context !== "";
    const opened = openSession(context);
    // When switching clusters, show no data until actions also target the new one.
    if (isFirst) connect(context);
    await opened;
    if (!context) history.replaceState(null, "", to());
    opening = session.context;
    if (!isFirst) connect(session.context);
  } catch (error) {
    failure = error;
    if (isTransient(failure)) setTimeout(start, 2000);
    else history.replaceState(null, "", location.pathname + location.search);
  }
  changed();
}

function draw() {
  const address = read(location.pathname, location.search);
  const refused = failure ?? stream.refused;
  if (!refused && address.context !== opening) {
    start();
    return;
  }
  if (refused || !session.context) {
    render(app, [h("main", { class: "gate" }, refused && gate(refused))]);
    return;
  }
  const all = { ...known(), now: Date.now(), uncertainty: uncertainty(stream.live && !link().problem, polled("problems")) };
  const page = address.page === "projects" && address.name ? project : PAGES[address.page];
  render(app, [
    h("a", { key: "skip", class: "skip", href: "#main" }, "Skip to content"),
    header(address),
    h("main", { key: "main", id: "main", tabindex: "-1" }, troubleWithLink(),
      link().synced || address.page === "settings"
        ? h("div", { key: location.pathname, class: "page" }, page ? page(address, all) : unknown())
        : h("p", { class: "dim wait", key: "wait" }, link().problem ? "" : "Connecting to the cluster...")),
    dialog(),
  ]);
  if (shown !== location.pathname) {
    const heading = /** @type {HTMLElement | null} */ (document.querySelector("h1"));
    if (!heading) return;
    document.title = `${heading.textContent} - ${session.context}`;
    if (shown) {
      heading.tabIndex = -1;
      heading.focus();
      scrollTo(0, 0);
    }
    shown = location.pathname;
  }
  speak(all);
}

/** @param {import("./address.js").Address} address */
function header(address) {
  return h("header", { key: "header" },
    h("div", { class: "where" },
      h("a", { class: "brand", href: to(), "aria-label": "smr, overview" }, "smr"),
      session.contexts.length > 1
        ? h("select", { "aria-label": "Cluster", onchange: (/** @type {any} */ event) => go(`/${encodeURIComponent(event.target.value)}`) },
            session.contexts.map((name) => h("option", { key: name, value: name, selected: name === session.context }, name)))
        : h("strong", { class: "context" }, session.context)),
    navigation(address.page),
    h("div", { class: "me" }, light(), h("a", { href: to("settings"), class: "user" }, userWith(session.readOnly ? "read-only" : session.role))));
}

function light() {
  if (stream.live && !link().problem) return h("span", { class: "live on" }, "live");
  return h("span", { class: "live" }, "not live");
}

function troubleWithLink() {
  const told = link().problem;
  const broken = streamProblem(stream, atNode);
  if (broken) return h("div", { key: "link", class: "notice", role: "status" }, prose(broken));
  return told && h("div", { key: "link", class: "notice", role: "status" }, h("strong", null, prose(told.message)), told.hint && [". ", prose(told.hint)],
    ["no_quorum", "no_leader"].includes(told.code) && ". Showing one node's local copy, which may be out of date. The cluster cannot accept changes.");
}

/** @param {any} refused */
const gate = (refused) => [
  h("h1", null, refused.code === "unauthenticated" ? "Sign in" : "Cannot open the dashboard"),
  problem(refused),
  refused.code === "unauthenticated" && [h("p", null, "To get a sign-in link, run:"), command(linkCommand), h("p", { class: "dim" }, "If you open the link in another tab, this page reconnects automatically.")],
  refused.code === "gone" && !atNode && command(linkCommand),
];

const unknown = () => [h("h1", null, "Page not found"), h("p", null, h("a", { href: to() }, "Go to the overview"))];

/** Announces changes to screen readers, with rate limiting. @param {Known} all */
function speak(all) {
  if (Date.now() - said < 10_000 || !polled("problems")) return;
  const text = all.needs.length > 0 ? `Problems: ${all.needs.length}` : all.uncertainty || "No problems";
  const place = /** @type {HTMLElement} */ (document.getElementById("said"));
  if (place.textContent === text) return;
  place.textContent = text;
  said = Date.now();
}

document.addEventListener("click", (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const anchor = target.closest("a");
  document.querySelectorAll("details.more[open]").forEach((menu) => !menu.contains(target.closest("summary")) && menu.removeAttribute("open"));
  if (!anchor || event.defaultPrevented || event.button !== 0 || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (anchor.origin !== location.origin || anchor.target || anchor.hasAttribute("download") || anchor.getAttribute("href")?.startsWith("#")) return;
  event.preventDefault();
  if (anchor.href !== location.href) go(anchor.href);
});
addEventListener("popstate", changed);
addEventListener("hashchange", () => location.hash.startsWith("#in=") && start());
// Another tab has signed in.
addEventListener("storage", (event) => event.key === "smr.token" && token() && start());
setInterval(changed, 5000);
onChange(draw);
applyTheme();
sessionStorage.removeItem("smr.tries");
listen((...parts) => go(to(...parts)));
start();
