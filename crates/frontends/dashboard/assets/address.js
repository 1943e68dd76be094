// Page URLs: the context, then the resource as named on the command line. All selections are part of
// the URL, so that a link shows others the same view.

/**
 * @typedef {{context: string, page: string, kind?: string, group?: string, name?: string, view: string, query: Record<string, string>}} Address
 */

/** The named top-level pages. */
export const PAGES = ["projects", "volumes", "workloads", "objects", "gitops", "nodes", "network", "routes", "alerts", "events", "settings"];

/** @param {string} path @param {string} [search] @returns {Address} */
export function read(path, search = "") {
  const [context = "", first = "", second, third, fourth = ""] = path.split("/").slice(1).map(decode);
  const query = Object.fromEntries(new URLSearchParams(search));
  if (third) {
    const page = first === "containers" ? "workload" : first === "gitops" ? "gitops" : "object";
    return { context, page, kind: first, group: second, name: third, view: fourth, query };
  }
  if (["nodes", "projects"].includes(first) && second) return { context, page: first, name: second, view: "", query };
  const page = first === "" ? "overview" : PAGES.includes(first) ? first : "unknown";
  return { context, page, view: "", query };
}

/** Builds the path of a page, escaping each part. @param {string} context @param {...string} parts */
export const path = (context, ...parts) => `/${[context, ...parts].filter(Boolean).map(encodeURIComponent).join("/")}`;

/** Appends the non-empty selections as a query. @param {string} path @param {Record<string, any>} query */
export function withQuery(path, query) {
  const chosen = Object.entries(query).filter(([, value]) => value !== "" && value !== undefined && value !== false);
  const text = new URLSearchParams(chosen.map(([name, value]) => [name, String(value)])).toString();
  return text ? `${path}?${text}` : path;
}

/** @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
