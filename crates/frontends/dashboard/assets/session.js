// The session and its requests. The token is kept in this origin's storage and sent explicitly, so no
// other site can use it.

const TOKEN = "smr.token";

/** Distinguishes this page from others opened with the same link. */
const page = crypto.randomUUID();

/** Retry delays. Browsers abort requests when a network interface appears or disappears, as with every container. */
const PAUSES = [100, 400, 1500];

/** Whether a node serves this page. Nodes use TLS; `smrctl dashboard` does not. */
export const atNode = location.protocol === "https:";

/** The command that creates a sign-in link for this browser. */
export const linkCommand = atNode ? `smrctl dashboard --at ${location.host}` : "smrctl dashboard";

const GONE = atNode
  ? { code: "gone", message: "the node is not responding", hint: "this page will reconnect automatically" }
  : { code: "gone", message: "`smrctl dashboard` is not responding", hint: "if it has exited, restart it; the URL stays the same" };

/**
 * @typedef {{code: string, message: string, hint?: string, details?: any[]}} Failure
 * @typedef {{context: string, contexts: string[], api: string, user: string, role: string, expires: string, readOnly: boolean, version: string, epoch: string, states: [string, string][]}} Session
 */

/** @type {Session} */
export let session = { context: "", contexts: [], api: "", user: "", role: "", expires: "", readOnly: false, version: "", epoch: "", states: [] };

/** Returns whether a failure ends by itself, as when a node restarts. @param {Failure} failure */
export const isTransient = ({ code }) => ["gone", "unavailable", "no_quorum", "no_leader", "timeout"].includes(code);

export const token = () => localStorage.getItem(TOKEN) ?? "";

export const signOut = () => localStorage.removeItem(TOKEN);

/** Exchanges the code in the URL, if any, for a token, and removes it from the URL. */
export async function signIn() {
  const code = new URLSearchParams(location.hash.slice(1)).get("in");
  if (!code) return;
  const answer = await send("/-/sign-in", { method: "POST", body: JSON.stringify({ code, page }) });
  localStorage.setItem(TOKEN, answer.token);
  history.replaceState(null, "", location.pathname + location.search);
}

/** Loads the session for a context. "-" means the first one. @param {string} context */
export async function openSession(context) {
  session = await send(`/-/session/${encodeURIComponent(context || "-")}`, {});
}

/**
 * Sends a request to the control API.
 * @param {string} path the path after `/api/v1/`, or one of the dashboard's own, which begins with `/`
 * @param {{method?: string, body?: string, type?: string, accept?: string}} [options]
 */
export const api = (path, options = {}) => send(path.startsWith("/") ? path : `/-/api/${encodeURIComponent(session.context)}/${path}`, options);

/** Runs a command in a container. @param {string} group @param {string} replica @param {string[]} command */
export const exec = (group, replica, command) =>
  send(`/-/exec/${[session.context, group, replica].map(encodeURIComponent).join("/")}`, {
    method: "POST",
    body: JSON.stringify({ command }),
  });

/** Returns the path for `api` of the last lines of a replica's container that has exited. @param {Api.ReplicaKey} key */
export const lastLinesPath = ({ group, name, index }) => `/-/last-lines/${[session.context, group, name, index].map(encodeURIComponent).join("/")}`;

/** Returns whether the user's role allows an action. @param {"change" | "admin"} what */
export const may = (what) =>
  !session.readOnly && (session.role === "admin" || (what === "change" && session.role === "operator"));

/** Returns the user's name and role, or one word if they are the same. @param {string} role */
export const userWith = (role) => (session.user === role ? role : `${session.user}, ${role}`);

/** @param {string} path @param {{method?: string, body?: string, type?: string, accept?: string}} options */
async function send(path, { method = "GET", body, type = "application/json", accept }) {
  /** @type {Record<string, string>} */
  const headers = { authorization: `Bearer ${token()}` };
  if (body !== undefined) headers["content-type"] = type;
  if (accept) headers.accept = accept;
  // The idempotency key ensures that a retried change is applied only once.
  if (method !== "GET") headers["idempotency-key"] = crypto.randomUUID();
  const pauses = [...PAUSES];
  /** @type {Response | undefined} */
  let answer;
  while (!answer) {
    try {
      answer = await fetch(path, { method, body, headers });
    } catch {
      const pause = pauses.shift();
      if (pause === undefined) throw GONE;
      if (method !== "GET") headers["smr-epoch"] = session.epoch;
      await new Promise((go) => setTimeout(go, pause));
    }
  }
  if (answer.ok) return accept === "application/yaml" ? answer.text() : answer.json();
  const said = await answer.json().catch(() => null);
  throw said?.error ?? { code: "internal", message: `unexpected response: ${answer.status} ${answer.statusText}` };
}
