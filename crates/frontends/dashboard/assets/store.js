// The client-side cluster state: lists updated by the stream, and cached responses.

import { api, isTransient, token } from "./session.js";

/** @typedef {import("./session.js").Failure} Failure */

/** Number of events kept. */
const EVENTS = 500;

/**
 * @typedef {{[list: string]: Map<string, any>, objects: Map<string, Api.Object>, replicas: Map<string, Api.ReplicaStatus>,
 *   nodes: Map<string, Api.NodeView>, gitops: Map<string, Api.GitopsView>, events: Map<string, Api.Event>,
 *   alerts: Map<string, import("./health.js").Alert>, routes: Map<string, Api.RouteView>, problems: Map<string, import("./health.js").Alert>}} Lists
 */

/** @type {Lists} */
export const lists = /** @type {any} */ ({});

/** A change counter for each list. @type {Record<string, number>} */
export const versions = {};

/** @type {{live: boolean, hasOpened: boolean, at: number, refused: Failure | null, retry: number}} */
export const stream = { live: false, hasOpened: false, at: Date.now(), refused: null, retry: 0 };

/** @type {Map<string, {data?: any, error?: Failure, version?: unknown, busy: boolean, at: number}>} */
let answers = new Map();

let listener = () => {};
let logListener = (/** @type {any} */ _batch) => {};
/** @type {any} */
let wantedLogs = null;
/** @type {WebSocket | null} */
let socket = null;
/** A connection opened ahead of sign-in. @type {WebSocket | null} */
let early = null;
let context = "";
let place = { epoch: "", version: /** @type {number | undefined} */ (undefined) };
let drawing = false;

forget();

function forget() {
  for (const name of ["link", "objects", "replicas", "nodes", "gitops", "rollouts", "events", "alerts", "routes", "problems", "summary"]) {
    lists[name] = new Map();
    versions[name] = (versions[name] ?? 0) + 1;
  }
}

/** Sets the callback for state changes. @param {() => void} callback */
export const onChange = (callback) => (listener = callback);

/** Schedules one redraw, however many changes arrive. */
export function changed() {
  if (drawing) return;
  drawing = true;
  requestAnimationFrame(() => {
    drawing = false;
    listener();
  });
}

/** Returns the relay's connection status. */
export const link = () => lists.link.get("") ?? { synced: false, problem: null };

/** Returns the status of a polled list, or nothing until it is loaded. @param {"alerts" | "problems" | "routes"} name @returns {import("./health.js").Polled | undefined} */
export const polled = (name) => lists.link.get(name);

const dial = () => new WebSocket(`${location.origin.replace(/^http/, "ws")}/-/stream`);

/** Opens the connection before sign-in completes, because browsers are slow to connect. */
export function prepare() {
  early?.close();
  early = dial();
}

/** Follows a cluster, replacing the previous one. @param {string} wanted */
export function connect(wanted) {
  context = wanted;
  const old = socket;
  socket = null;
  old?.close();
  forget();
  answers = new Map();
  place = { epoch: "", version: undefined };
  stream.refused = null;
  open();
}

function open() {
  const own = early && early.readyState <= WebSocket.OPEN ? early : dial();
  early = null;
  socket = own;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let silence;
  const heard = () => {
    clearTimeout(silence);
    silence = setTimeout(() => own.close(), 40_000);
  };
  const greet = () => {
    stream.hasOpened = true;
    heard();
    own.send(JSON.stringify({ token: token(), context, ...place }));
    if (wantedLogs) own.send(JSON.stringify({ logs: wantedLogs }));
  };
  if (own.readyState === WebSocket.OPEN) greet();
  else own.onopen = greet;
  own.onmessage = (message) => {
    if (own !== socket) return;
    heard();
    const said = JSON.parse(message.data);
    // A stopping node cannot verify the session. That is a lost connection, and the page reconnects.
    if (said.refused && isTransient(said.refused)) return own.close();
    stream.retry = 0;
    stream.live = !said.refused;
    if (said.refused) {
      stream.refused = said.refused;
      forget();
      answers = new Map();
      changed();
    }
    if (said.changes) take(said.changes);
    if (said.logs && said.logs.id === wantedLogs?.id) logListener(said.logs);
  };
  own.onclose = () => {
    clearTimeout(silence);
    if (own !== socket) return;
    if (stream.live) stream.at = Date.now();
    stream.live = false;
    stream.retry = Math.min(stream.retry + 1, 5);
    if (!stream.refused) setTimeout(() => own === socket && open(), stream.retry * 1000);
    changed();
  };
}

/** @param {{epoch: string, version: number, reset: boolean, items: [string, string, any][]}} changes */
function take({ epoch, version, reset, items }) {
  if (reset) forget();
  place = { epoch, version };
  for (const [list, key, value] of items) {
    if (value === null) lists[list].delete(key);
    else lists[list].set(key, value);
    versions[list]++;
  }
  for (const key of lists.events.keys()) {
    if (lists.events.size <= EVENTS) break;
    lists.events.delete(key);
  }
  changed();
}

/**
 * Subscribes to logs, replacing the previous subscription. `null` unsubscribes.
 * @param {any} wanted is sent again after a reconnect, as it is then @param {(batch: any) => void} [callback]
 */
export function readLogs(wanted, callback = () => {}) {
  wantedLogs = wanted;
  logListener = callback;
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify({ logs: wanted }));
}

/**
 * Returns a cached response, fetched on first use and again whenever `version` changes.
 * @param {string} path @param {unknown} [version] @param {{accept?: string}} [options]
 */
export function ask(path, version = 0, options = {}) {
  const key = `${options.accept ?? ""} ${path}`;
  let known = answers.get(key);
  if (!known) {
    known = { busy: false, at: 0 };
    answers.set(key, known);
    if (answers.size > 200) answers.delete(answers.keys().next().value ?? "");
  }
  const mine = known;
  if (mine.version !== version && !mine.busy) {
    const wait = mine.at + 500 - Date.now();
    mine.busy = true;
    setTimeout(async () => {
      mine.version = version;
      try {
        mine.data = await api(path, options);
        mine.error = undefined;
      } catch (error) {
        mine.error = /** @type {Failure} */ (error);
      }
      mine.busy = false;
      mine.at = Date.now();
      changed();
    }, Math.max(0, wait));
  }
  return mine;
}

/** Returns a version for `ask` that changes at this interval. @param {number} seconds */
export const every = (seconds) => Math.floor(Date.now() / 1000 / seconds);

/** Invalidates all cached responses after a change made from this page. */
export function outdated() {
  for (const known of answers.values()) known.version = undefined;
  changed();
}

/** Memoises a value derived from lists, recomputing it only when one of them changes. @template T @param {string[]} names @param {() => T} make */
export function derived(names, make) {
  let seen = "";
  /** @type {T} */
  let made;
  return (/** @type {string} */ extra = "") => {
    const now = names.map((name) => versions[name]).join() + extra;
    if (now !== seen) [seen, made] = [now, make()];
    return made;
  };
}
