// A small virtual DOM. A page is a function that returns elements as data; `render` patches only the
// differences, which preserves focus, selection and scrolling. Text is never interpreted as HTML.

/**
 * @typedef {{tag: string, key?: string, props: Record<string, any>, children: Item[], dom?: any, done?: any}} Item
 * @typedef {Item | string | number | null | undefined | false | ReadonlyArray<any>} Child
 */

/**
 * Creates a virtual element.
 * @param {string} tag
 * @param {Record<string, any> | null} [props] `key` identifies it among its siblings; `mount` receives the element
 *   once and manages its content, and may return a cleanup function
 * @param {...Child} children
 * @returns {Item}
 */
export function h(tag, props, ...children) {
  const { key, ...rest } = props ?? {};
  return { tag, key, props: rest, children: children.flat(9).filter(shown).map(item) };
}

const shown = (/** @type {any} */ child) => child !== null && child !== undefined && child !== false && child !== "";

const item = (/** @type {any} */ child) =>
  typeof child === "object" ? child : { tag: "", props: { text: String(child) }, children: [] };

/** SVG element names. */
const DRAWN = new Set(["svg", "polyline"]);

/** @type {Array<() => void>} */
let mounts = [];

/**
 * Renders items into an element.
 * @param {HTMLElement & {shown?: Item[]}} place
 * @param {Child[]} children
 */
export function render(place, children) {
  const focused = /** @type {HTMLElement | null} */ (document.activeElement);
  const next = h("", null, children).children;
  // Remove the placeholder content of the HTML file on the first render.
  if (!place.shown) place.replaceChildren();
  patchAll(place, place.shown ?? [], next);
  place.shown = next;
  const waiting = mounts;
  mounts = [];
  waiting.forEach((mount) => mount());
  // Moving an element drops its focus, so restore it.
  if (focused && focused !== document.activeElement && focused.isConnected && document.activeElement === document.body) {
    focused.focus({ preventScroll: true });
  }
}

/** @param {any} parent @param {Item[]} old @param {Item[]} next */
function patchAll(parent, old, next) {
  const named = new Map();
  /** @type {Item[]} */
  const others = [];
  for (const one of old) one.key === undefined ? others.push(one) : named.set(one.key, one);
  let other = 0;
  const pairs = next.map((one) => {
    let before;
    if (one.key !== undefined) {
      before = named.get(one.key);
      if (before?.tag === one.tag) named.delete(one.key);
    } else if (others[other]?.tag === one.tag) {
      before = others[other++];
    } else {
      const found = others.findIndex((it, index) => index >= other && it.tag === one.tag);
      if (found >= 0) {
        before = others[found];
        others.slice(other, found).forEach(remove);
        other = found + 1;
      }
    }
    return before?.tag === one.tag ? before : undefined;
  });
  named.forEach(remove);
  others.slice(other).forEach(remove);
  let place = parent.firstChild;
  next.forEach((one, index) => {
    const before = pairs[index];
    if (before) patch(before, one);
    else create(one);
    if (one.dom === place) place = place.nextSibling;
    else parent.insertBefore(one.dom, place);
  });
}

/** @param {Item} one */
function create(one) {
  if (one.tag === "") {
    one.dom = document.createTextNode(one.props.text);
    return;
  }
  one.dom = DRAWN.has(one.tag) ? document.createElementNS("http://www.w3.org/2000/svg", one.tag) : document.createElement(one.tag);
  for (const name in one.props) set(one.dom, name, one.props[name]);
  const { mount } = one.props;
  if (mount) mounts.push(() => (one.dom.atEnd = mount(one.dom)));
  else patchAll(one.dom, [], one.children);
}

/** @param {Item} old @param {Item} next */
function patch(old, next) {
  next.dom = old.dom;
  if (old === next) return;
  if (next.tag === "") {
    if (old.props.text !== next.props.text) next.dom.data = next.props.text;
    return;
  }
  for (const name in old.props) if (!(name in next.props)) set(next.dom, name, undefined);
  for (const name in next.props) {
    if (name === "value" || old.props[name] !== next.props[name]) set(next.dom, name, next.props[name]);
  }
  if (!next.props.mount && !next.props.time) patchAll(next.dom, old.children, next.children);
}

/** @param {Item} one */
function remove(one) {
  one.dom.remove();
  end(one);
}

/** @param {Item} one */
function end(one) {
  one.dom.atEnd?.();
  one.children.forEach((child) => child.dom && end(child));
}

/** @param {any} dom @param {string} name @param {any} value */
function set(dom, name, value) {
  if (name === "mount") return;
  if (name.startsWith("on")) dom[name.toLowerCase()] = value ?? null;
  else if (name === "style") {
    if (!value) dom.style.cssText = "";
    for (const part in value) dom.style.setProperty(part, value[part]);
  }
  else if (name === "value") {
    if (dom.value !== value) dom.value = value ?? "";
  } else if (name === "checked" || name === "disabled" || name === "selected") dom[name] = Boolean(value);
  else if (name === "time") {
    dom.setAttribute("datetime", value ?? "");
    dom.removeAttribute("title");
    tick(dom);
  } else if (name === "href" && !isSafe(value)) dom.removeAttribute("href");
  else if (value === undefined || value === null || value === false) dom.removeAttribute(name);
  else dom.setAttribute(name, value === true ? "" : String(value));
}

/** Returns whether a link only navigates and cannot run a script. @param {unknown} address */
export const isSafe = (address) => typeof address === "string" && /^(https?:\/\/|\/(?!\/)|#)/i.test(address);

/** Formats the distance to a past or future time. @param {string} time @param {number} now */
export function age(time, now) {
  const seconds = Math.max(0, Math.round(Math.abs(now - Date.parse(time)) / 1000));
  if (seconds < 100) return `${seconds} s`;
  if (seconds < 100 * 60) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} d`;
}

/** @param {any} dom */
function tick(dom) {
  const time = dom.getAttribute("datetime");
  const text = time ? age(time, Date.now()) : "";
  if (dom.textContent !== text) dom.textContent = text;
}

setInterval(() => document.querySelectorAll("time[datetime]").forEach(tick), 1000);

// Formatting a date costs more than building a row, so do it only on hover.
addEventListener("pointerover", ({ target }) => {
  const time = target instanceof Element && target.closest("time[datetime]:not([title])");
  if (time) time.setAttribute("title", new Date(time.getAttribute("datetime") ?? "").toLocaleString());
});
