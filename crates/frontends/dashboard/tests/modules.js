// Tests of the modules that need no DOM; `modules.rs` runs them.

import assert from "node:assert/strict";
import { test } from "node:test";

import { path, read, withQuery } from "./address.js";
import { points, processors, together } from "./curve.js";
import { pattern, plain } from "./log.js";
import { certificateState, gitopsTree, levelOf, matches, natural, needs, ranges, reuse, size, stateOf, streamProblem, withAbove, workloads } from "./model.js";

const NOW = Date.parse("2026-01-31T10:00:00Z");
const before = (seconds) => new Date(NOW - seconds * 1000).toISOString();

const status = (index, more = {}) => ({
  key: { group: "shop", name: "web", index }, state: "running", ready: true, since: before(500), generation: 2, restarts: 0, node: `n${index}`, ...more,
});
const object = (more = {}) => ({
  key: { kind: "containers", group: "shop", name: "web" }, generation: 2,
  definition: { meta: {}, spec: { image: "shop/web", tag: "1.5", replicas: 3, ...more } },
});
const all = (statuses, rollout) => workloads(
  new Map([["shop/web", object()]]), new Map(statuses.map((it) => [String(it.key.index), it])),
  new Map(rollout ? [["shop/web", { rollout }]] : []), NOW);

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

test("what waits for a minute is trouble", () => {
  assert.equal(levelOf(status(1), NOW), "good");
  assert.equal(levelOf(status(1, { state: "pending", ready: false, since: before(30) }), NOW), "busy");
  assert.equal(levelOf(status(1, { state: "pending", ready: false, since: before(90) }), NOW), "bad");
  assert.equal(levelOf(status(1, { state: "backoff", ready: false, since: before(1) }), NOW), "bad");
  assert.equal(levelOf(status(1, { state: "a_new_state", ready: false, since: before(1) }), NOW), "busy");
});

test("replicas with the same trouble are one thing to look at, with the way back", () => {
  const pending = { state: "pending", ready: false, node: "", reason: { code: "NoNode", message: "no node is fit" } };
  const works = all([status(1), status(2, pending), status(3, pending)]);
  assert.deepEqual([works[0].ready, works[0].wanted, works[0].level], [1, 3, "bad"]);
  const [need, ...others] = needs(works, new Map(), new Map(), NOW);
  assert.equal(others.length, 0);
  assert.deepEqual([need.title, need.text, need.count, need.canRollBack], ["replicas 2, 3", "no node is fit", 2, true]);
});

test("replicas on a node that is down are in trouble, whatever it last reported", () => {
  const lost = status(2, { nodeDown: true });
  assert.deepEqual([levelOf(lost, NOW), stateOf(lost), stateOf(status(1))], ["bad", "node_down", "running"]);
  const found = needs(all([status(1), lost, status(3, { nodeDown: true })]), new Map(), new Map(), NOW);
  assert.deepEqual(found.map((need) => [need.kind, need.level, need.state, need.count]), [["containers", "bad", "node_down", 2]]);
});

test("a change that stopped needs somebody", () => {
  const rollout = { state: "paused", from: 1, to: 2, since: before(5), message: "2 replicas failed" };
  const [need] = needs(all([status(1), status(2), status(3, { generation: 1 })], rollout), new Map(), new Map(), NOW);
  assert.deepEqual([need.level, need.text, need.canRollBack], ["warn", "2 replicas failed", true]);
});

test("a workload that stays the same is the same", () => {
  const [object1, one, two] = [object(), status(1), status(2)];
  const make = (...statuses) => workloads(new Map([["shop/web", object1]]), new Map(statuses.map((it) => [String(it.key.index), it])), new Map(), NOW);
  const first = make(one, two);
  assert.equal(reuse(first, make(one, two))[0], first[0]);
  assert.notEqual(reuse(first, make(one, { ...two, restarts: 1 }))[0], first[0]);
  assert.notEqual(reuse(first, make(one))[0], first[0]);
});

test("a quiet cluster needs nobody", () => {
  const node = { id: 1, name: "n1", version: "1", engineReady: true, availability: "active", health: { state: "ready" } };
  assert.deepEqual(needs(all([1, 2, 3].map((index) => status(index))), new Map([["1", node]]), new Map(), NOW), []);
  const [down] = needs([], new Map([["1", { ...node, health: { state: "down", since: before(9), message: "silent for 31 s" } }]]), new Map(), NOW);
  assert.deepEqual([down.kind, down.text], ["nodes", "silent for 31 s"]);
  const [low] = needs([], new Map([["1", { ...node, disk: { size: 20 * 2 ** 30, free: 2 ** 30, state: "low" } }]]), new Map(), NOW);
  assert.deepEqual([low.state, low.text], ["disk low", "1.0 GiB of 20 GiB free"]);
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
  assert.deepEqual(["web10", "web9", "web", "db", "n2/a", "n10"].sort(natural), ["db", "n2/a", "n10", "web", "web9", "web10"]);
  assert.ok(matches("web shop", "shop/web:1.5"));
  assert.ok(!matches("web db", "shop/web"));
});

test("log lines lose their terminal sequences and nothing else", () => {
  assert.equal(plain("\u001b[1;31mred\u001b[0m \u001b]0;title\u0007<b> tab\there"), "red <b> tab\there");
  assert.ok("an Error here".match(pattern("error|warn")));
  assert.ok("a(b".match(pattern("a(")), "what is no expression is a text");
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
  const shown = (certificate) => Object.values(certificateState({ source: "acme", ...certificate }));
  const [notAfter, problem] = ["2027-03-03T10:00:00Z", { code: "no_address", message: "a.org has no address" }];
  assert.deepEqual(shown({}), ["busy", "pending", ""]);
  assert.deepEqual(shown({ problem }), ["bad", "missing", "a.org has no address"]);
  assert.deepEqual(shown({ notAfter, source: "internal" }), ["good", "valid", "until 2027-03-03 (cluster CA)"]);
  assert.deepEqual(shown({ notAfter, problem }), ["warn", "valid", "until 2027-03-03; renewal failed: a.org has no address"]);
});
