// Tests of the modules that need no DOM; `modules.rs` runs them.

import assert from "node:assert/strict";
import { test } from "node:test";

import { path, read, withQuery } from "../assets/address.js";
import { points, processors, together } from "../assets/curve.js";
import { certificateState, delivery, needs, uncertainty } from "../assets/health.js";
import { pattern, plain } from "../assets/log.js";
import { canScale, gitopsTree, lineChanges, matches, natural, ranges, reuse, several, shownState, size, splitAtCode, streamProblem, withAbove, workloads } from "../assets/model.js";
import { condensed, incidents, lines } from "../assets/past.js";
import { portText, publishedPorts, routeUrl } from "../assets/published.js";

const NOW = Date.parse("2026-01-31T10:00:00Z");
const before = (seconds) => new Date(NOW - seconds * 1000).toISOString();

const status = (index, more = {}) => ({
  key: { group: "shop", name: "web", index }, state: "running", ready: true, servingState: { state: "yes" }, since: before(500), generation: 2, restarts: 0, node: `n${index}`, ...more,
});
const object = (more = {}) => ({
  key: { kind: "containers", group: "shop", name: "web" }, generation: 2,
  definition: { meta: {}, spec: { image: "shop/web", tag: "1.5", replicas: 3, ...more } },
});
const about = (kind, name, more = {}) => ({ kind, group: "", name, title: "", ...more });
const ofWeb = (title, more = {}) => about("containers", "web", { group: "shop", title, ...more });
const SECOND = ofWeb("replica 2", { replica: "shop-web-2" });
const problem = (subject, state, more = {}) => ({ object: subject.name, subject, standing: { level: "bad", state }, reason: "why", help: "", since: before(30), ...more });
const service = (key, more = {}) => ({ key, standing: { level: "good", state: "healthy" }, count: { ready: 2, wanted: 2 }, nodes: [], ...more });

test("an address is read as it was written", () => {
  const address = read(path("prod", "containers", "shop", "a/b", "logs"), "?find=x%26y");
  assert.deepEqual(address, { context: "prod", page: "workload", kind: "containers", group: "shop", name: "a/b", view: "logs", query: { find: "x&y" } });
  assert.equal(read("/prod").page, "overview");
  assert.equal(read("/prod/network").page, "network");
  assert.equal(read("/prod/network/shop/back").page, "object");
  assert.equal(read("/prod/nodes/n1").name, "n1");
  assert.equal(read("/prod/what").page, "unknown");
  assert.equal(withQuery("/a", { find: "", only: "1" }), "/a?only=1");
});

test("a workload has the server's counts and level, whatever its statuses say", () => {
  const summary = service("shop/web", { standing: { level: "warn", state: "expiring" }, count: { ready: 7, wanted: 9 } });
  const [work] = workloads([summary], new Map([["shop/web", object()]]), new Map([["1", status(1)]]), new Map());
  assert.deepEqual([work.ready, work.wanted, work.level, work.replicas.length], [7, 9, "warn", 1]);
});

test("a problem of several replicas names them", () => {
  assert.equal(needs([problem(SECOND, "crashing", { replicas: [status(2).key, status(3).key] })])[0].title, "replicas 2, 3");
});

test("a workload that stays the same is the same", () => {
  const [object1, summary, one, two] = [object(), service("shop/web"), status(1), status(2)];
  const make = (own, ...statuses) => workloads([own], new Map([["shop/web", object1]]), new Map(statuses.map((it) => [String(it.key.index), it])), new Map());
  const first = make(summary, one, two);
  assert.equal(reuse(first, make(summary, one, two))[0], first[0]);
  assert.notEqual(reuse(first, make(summary, one, { ...two, restarts: 1 }))[0], first[0]);
  assert.notEqual(reuse(first, make(summary, one))[0], first[0]);
  assert.notEqual(reuse(first, make({ ...summary }, one, two))[0], first[0]);
});

test("what a repository has applied is below it, at any depth", () => {
  const object = (kind, name, state = "synced") => ({ key: { kind, group: "g", name }, state });
  const view = (name, ...objects) => [`g/${name}`, { key: { kind: "gitops", group: "g", name }, status: { objects } }];
  const shown = (all) => all.map(({ depth, kind, name }) => `${"  ".repeat(depth)}${kind} ${name.slice(2)}`);
  const all = gitopsTree(new Map([
    view("shop", object("containers", "web", "drifted"), object("secret", "login")),
    // It has also applied itself, and does not own `other`.
    view("apps", object("gitops", "apps"), object("gitops", "shop"), object("gitops", "other", "not_owner"), object("gitops", "absent", "missing")),
    view("other"),
  ]));
  assert.deepEqual(shown(all), ["gitops apps", "  gitops apps", "  gitops shop", "    containers web", "    secret login", "  gitops other", "  gitops absent", "gitops other"]);
  assert.deepEqual(all[3].above, ["g/apps", "g/shop"]);
  assert.equal(new Set(all.map((branch) => branch.key)).size, all.length, "each has a key of its own");
  const found = withAbove(all, (branch) => branch.object?.state === "drifted");
  assert.deepEqual(shown(found), ["gitops apps", "  gitops shop", "    containers web"]);
  // Repositories that applied each other are each shown once.
  const circle = gitopsTree(new Map([view("a", object("gitops", "b")), view("b", object("gitops", "a"))]));
  assert.deepEqual(shown(circle), ["gitops a", "  gitops b", "    gitops a"]);
});

test("numbers, sizes and words", () => {
  assert.equal(ranges([1, 2, 3, 5, 8, 9]), "1 to 3, 5, 8, 9");
  assert.equal(size(41 * 2 ** 30), "41 GiB");
  assert.equal(size(512), "512 B");
  assert.deepEqual([0, 1, 2].map((count) => several(count, "replica")), ["0 replicas", "1 replica", "2 replicas"]);
  assert.deepEqual(["web10", "web9", "web", "db", "n2/a", "n10"].sort(natural), ["db", "n2/a", "n10", "web", "web9", "web10"]);
  assert.ok(matches("web shop", "shop/web:1.5"));
  assert.ok(!matches("web db", "shop/web"));
});

test("log lines lose their terminal sequences and nothing else", () => {
  assert.equal(plain("\u001b[1;31mred\u001b[0m \u001b]0;title\u0007<b> tab\there"), "red <b> tab\there");
  assert.ok("an Error here".match(pattern("error|warn")));
  assert.ok("a(b".match(pattern("a(")), "what is no expression is a text");
  assert.ok("see a.b[c]".match(pattern("a.b[c]")), "so is an expression");
});

const samples = (...values) => values.map((value, at) => ({ time: new Date(NOW + at * 5000).toISOString(), cpuMillis: value, memory: value * 1000 }));

test("what was used is a line that ends at the right, as high as its part", () => {
  assert.equal(points(samples(0, 500, 1000), "cpuMillis", 1000, 59, 10), "57,10 58,5 59,0");
  assert.equal(points(samples(2000), "memory", 1000, 59, 10), "59,0", "never above the top");
  assert.equal(points([], "memory", 0, 59, 10), "");
  const long = points(samples(...Array(80).fill(1)), "cpuMillis", 1, 59, 10).split(" ");
  assert.deepEqual([long.length, long[0], long[59]], [60, "0,0", "59,0"], "the last five minutes");
});

test("replicas are added up at the same times, also those that began later or ended", () => {
  const sums = (...all) => together(all).map((sample) => sample.cpuMillis);
  assert.deepEqual(sums(samples(1, 2, 3), samples(10, 10, 10)), [11, 12, 13]);
  assert.deepEqual(sums(samples(1, 1, 1, 1, 1, 1), samples(10)), [11, 11, 11, 11, 1, 1]);
  assert.deepEqual(sums(samples(1, 1, 1), samples(0, 0, 10).slice(2)), [1, 1, 11]);
  assert.deepEqual(sums(), []);
});

test("processors are told with as many digits as mean something", () => {
  assert.deepEqual([12, 400, 9949, 12_400].map(processors), ["0.01", "0.4", "9.9", "12"]);
});

test("a WebSocket that never opens is told apart from a node that is gone", () => {
  const failed = { live: false, hasOpened: false, at: NOW, retry: 1 };
  assert.match(streamProblem(failed, true), /trusted certificate.*proxy/);
  assert.match(streamProblem({ ...failed, hasOpened: true }, true), /the node is not responding/);
  assert.match(streamProblem(failed, false), /the dashboard is not responding/);
  assert.equal(streamProblem({ ...failed, retry: 0 }, true), "");
});

test("a certificate shows its expiry, or why there is none", () => {
  const shown = (certificate, alert) => Object.values(certificateState({ source: "acme", ...certificate }, alert, NOW));
  const [notAfter, problem] = ["2027-03-03T10:00:00Z", { code: "no_address", message: "a.org has no address" }];
  assert.deepEqual(shown({}), ["busy", "pending", ""]);
  assert.deepEqual(shown({ problem }), ["bad", "no certificate", "a.org has no address"]);
  assert.deepEqual(shown({ notAfter, source: "internal" }), ["good", "valid", "until 2027-03-03 (cluster CA)"]);
  assert.deepEqual(shown({ notAfter, problem }), ["warn", "not renewed", "valid until 2027-03-03; renewal failed: a.org has no address"]);
  assert.deepEqual(shown({ notAfter, source: "certkey" }, { state: "ends" }), ["warn", "expiring", "valid until 2027-03-03 (certkey)"]);
  assert.deepEqual(shown({ notAfter: before(1) }), ["bad", "expired", "was valid until 2026-01-31"]);
});

test("every problem is shown with its subject, also one of a newer or an older version", () => {
  for (const [one, kind, name, isOfWorkload] of [
    [problem(SECOND, "backoff"), "containers", "web", true],
    [problem(ofWeb("rollout"), "rolled_back"), "containers", "web", true],
    [problem(ofWeb("site"), "failing"), "containers", "web", true],
    [problem(about("routes", "a.org"), "no certificate", { services: ["shop/web"] }), "routes", "a.org", true],
    [problem(about("projects", "blog"), "hanging"), "projects", "blog", false],
    [problem(about("nodes", "n1"), "ends", { node: "n1" }), "nodes", "n1", false],
    [problem(about("alerts", "Cluster CA"), "ends"), "alerts", "Cluster CA", false],
    [problem(about("alerts", "chat"), "failing"), "alerts", "chat", false],
    [problem(about("gitops", "apps", { group: "shop" }), "drifted"), "gitops", "apps", false],
    [problem(about("alerts", "backup/nightly"), "of a newer version"), "alerts", "backup/nightly", false],
  ]) {
    assert.deepEqual(needs([one]).map((need) => [need.kind, need.name]), [[kind, name]], one.object);
    assert.equal(needs([one])[0].workloads.includes("shop/web"), isOfWorkload, one.object);
  }
});

test("nothing is healthy until the problems are known", () => {
  assert.equal(uncertainty(true, { problem: null }), "");
  assert.match(uncertainty(true, undefined), /Loading/);
  assert.match(uncertainty(true, { problem: { message: "no leader" } }), /cannot be loaded: no leader/);
  assert.match(uncertainty(false, { problem: null }), /out of date/);
  assert.equal(shownState({ state: "healthy" }, "Loading"), "ready");
});

test("an alert counts as sent only to the receivers that accepted it", () => {
  const told = { ops: { state: "begin" }, chat: { state: "sending" }, mail: { state: "end" } };
  const states = (error) => ["ops", "chat", "mail", "new"].map((name) => delivery({ told }, { name, error }).state);
  assert.deepEqual(states(), ["sent", "sending", "queued", "queued"]);
  assert.deepEqual(states("refused"), ["sent", "failing", "failing", "failing"]);
});

test("a Docker container has its user's name and project, and cannot be scaled", () => {
  const container = (engineName, project) => {
    const labels = project && { "com.docker.compose.project": project };
    const definition = { meta: { annotations: { "io.smr.docker.id": "1" } }, spec: { engineName, labels } };
    return workloads([service("docker/c1")], new Map([["docker/c1", { definition }]]), new Map(), new Map())[0];
  };
  const all = [container("mydb"), container("blog-web-1", "blog"), container("own_name", "blog"), container(undefined)];
  assert.deepEqual(all.map((work) => work.title), ["docker/mydb", "blog/web-1", "blog/own_name", "docker/c1"]);
  assert.ok(!all.some(canScale));
  const scalable = [{}, { engineName: "db" }, { placement: { strategy: "global" } }].map((spec) => canScale({ object: object(spec) }));
  assert.deepEqual(scalable, [true, false, false]);
});

test("each published port is listed once, with the number that Docker chose", () => {
  const listed = (ports, ...bound) => publishedPorts({ replicas: bound.map((it, at) => status(at + 1, { ports, container: { ports: it } })), object: object({ ports }) })
    .map((port) => [portText(port), ...port.nodes].join(" "));
  const on = (host, container, protocol = "tcp", addresses = ["0.0.0.0", "::"]) => addresses.map((address) => ({ address, host, container, protocol }));
  assert.deepEqual(listed([{ host: "8101", container: "80", mode: "ingress" }, { container: "81" }], [], []), ["*:8101->80/tcp"]);
  assert.deepEqual(listed([{ host: "8080", container: "80" }], on(8080, 80), on(8080, 80)), [":8080->80/tcp n1 n2"]);
  assert.deepEqual(listed([{ host: "0", container: "80" }], on(32769, 80), on(32768, 80)), [":32768->80/tcp n2", ":32769->80/tcp n1"]);
  assert.deepEqual(listed([{ host: "[::1]:8000-8010", container: "80" }], on(8001, 80, "tcp", ["::1"])), ["[::1]:8001->80/tcp n1"]);
  assert.deepEqual(listed([{ host: "53-54", container: "53-54/udp" }], [...on(53, 53, "udp"), ...on(54, 54, "udp"), ...on(53, 53)]), [":53-54->53-54/udp n1", ":53->53/tcp n1"]);
  assert.deepEqual(listed([{ host: "127.0.0.1:80", container: "80" }, { host: "0", container: "81" }]), ["127.0.0.1:80->80/tcp"], "without replicas");
  assert.equal(routeUrl({ host: "2001:db8::1", path: "/a" }, true), "https://[2001:db8::1]/a");
});

test("charts add up services, and leave a gap where nothing was sampled", () => {
  const series = [[{ time: 0, memory: 9 }, { time: 300, memory: 1 }, { time: 900, memory: 2 }], [{ time: 900, memory: 4 }, { time: 1200, memory: 9 }]];
  assert.deepEqual(lines(series, ["memory"], 310, 1000), [[300, 600, 900, 1001], [1, null, 6, 6]]);
});

test("a crash loop is one incident, and each change is one", () => {
  const events = ["changed", "dead", "backoff", "running", "dead", "changed"].map((type, at) => ({ type, time: new Date(at * 1000).toISOString() }));
  const found = condensed(incidents(events, () => "web"));
  assert.deepEqual(found.map((it) => [it.type, it.first, it.last, it.count]), [["changed", 5, 5, 1], ["dead", 1, 4, 2], ["changed", 0, 0, 1]]);
});

test("only pairs of backticks mark code", () => {
  assert.deepEqual(splitAtCode("no `a` in `<b>`"), ["no ", "a", " in ", "<b>", ""]);
  assert.deepEqual(splitAtCode("`a` and a ` alone"), ["", "a", " and a ` alone"]);
});

test("a colleague's change is shown as the lines that differ", () => {
  assert.deepEqual(lineChanges("a\nreplicas: 1\nb", "a\nreplicas: 3\nb\nb"), [
    { line: "replicas: 1", isAdded: false }, { line: "replicas: 3", isAdded: true }, { line: "b", isAdded: true },
  ]);
});
