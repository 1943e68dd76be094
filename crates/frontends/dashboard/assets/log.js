// A log view that keeps many lines in order without slowing the page down. It manages its own DOM.

import { splitAtCode } from "./model.js";

/** Maximum number of lines kept. */
const MOST = 20_000;
/** Lines per block. The browser lays out only the visible blocks. */
const BLOCK = 200;

/** The origins of lines, as in `logs.rs`. Those below `NOTE` are output. */
const [NOTE, GAP, OUTAGE, CAUGHT_UP] = [2, 3, 4, 5];

/** @typedef {{time: string, replica: string, origin: number, text: string, row?: HTMLElement}} Line */

/** Strips terminal escape sequences. @param {string} text */
export const plain = (text) =>
  text.replace(/\u001b\[[0-9;?]*[ -/]*[@-~]|\u001b\][^\u0007\u001b]*(\u0007|\u001b\\)?|\u001b[@-Z\\-_]/g, "").replace(/[\u0000-\u0008\u000b-\u001f\u007f]/g, "");

/** Compiles a search for a text, and for what it matches as a regex. @param {string} find */
export function pattern(find) {
  if (!find) return null;
  const literal = find.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");
  try {
    return new RegExp(`${literal}|${find}`, "gi");
  } catch {
    return new RegExp(literal, "gi");
  }
}

export class LogView {
  /** @param {() => void} told called when the view's status changes */
  constructor(told) {
    /** @type {HTMLElement} */
    this.place = document.createElement("div");
    this.told = told;
    /** @type {Line[]} */
    this.lines = [];
    /** The line that marks each node whose lines are missing. @type {Map<string, Line>} */
    this.outages = new Map();
    /** @type {Map<string, number>} */
    this.colours = new Map();
    /** What to show in place of the generated name of a replica. @type {Map<string, string>} */
    this.labels = new Map();
    /** @type {RegExp | null} */
    this.find = null;
    this.only = false;
    this.follows = true;
    this.unseen = 0;
    /** The number of lines that made room for newer ones. */
    this.dropped = 0;
    this.hasGap = false;
  }

  /** Moves the lines into an element. @param {HTMLElement} place */
  attach(place) {
    place.replaceChildren(...this.place.children);
    this.place = place;
    this.follows = true;
    this.unseen = 0;
    this.toEnd();
    place.onscroll = () => {
      const follows = place.scrollHeight - place.scrollTop - place.clientHeight < 40;
      if (follows === this.follows) return;
      this.follows = follows;
      if (follows) this.unseen = 0;
      this.told();
    };
  }

  /** @param {string} node */
  endOutage(node) {
    const line = this.outages.get(node);
    if (!line) return;
    this.outages.delete(node);
    this.lines = this.lines.filter((it) => it !== line);
    line.row?.remove();
  }

  /** @param {[string, string, number, string][]} lines */
  add(lines) {
    for (const [time, source, origin, text] of lines) {
      if (origin === CAUGHT_UP) this.endOutage(source);
      if (origin === CAUGHT_UP || (origin === OUTAGE && this.outages.has(source))) continue;
      const line = { time, replica: origin === OUTAGE ? "" : source, origin, text: plain(text) };
      if (origin === OUTAGE) this.outages.set(source, line);
      this.hasGap ||= origin === GAP;
      if (!this.follows) this.unseen++;
      this.show(line);
      let at = this.lines.length;
      // Older lines from a slow node may arrive late.
      while (at > 0 && this.lines[at - 1].time > time) at--;
      const before = this.lines[at - 1];
      const row = /** @type {HTMLElement} */ (/** @type {Line} */ (line).row);
      if (at < this.lines.length && before) before.row?.after(row);
      else if (at < this.lines.length) this.lines[0].row?.before(row);
      else this.block().append(row);
      this.lines.splice(at, 0, line);
    }
    for (const old of this.lines.splice(0, Math.max(0, this.lines.length - MOST))) {
      const block = old.row?.parentElement;
      old.row?.remove();
      this.dropped++;
      if (block?.childElementCount === 0) block.remove();
    }
    if (this.follows) this.toEnd();
    this.told();
  }

  block() {
    const last = this.place.lastElementChild;
    if (last && last.childElementCount < BLOCK) return last;
    const next = document.createElement("div");
    next.className = "lines";
    this.place.append(next);
    return next;
  }

  toEnd() {
    this.place.scrollTop = this.place.scrollHeight;
  }

  /** @param {string} find @param {boolean} only hide lines that do not match */
  search(find, only) {
    const wanted = pattern(find);
    if (wanted?.source === this.find?.source && only === this.only) return;
    this.find = wanted;
    this.only = only;
    this.lines.forEach((line) => this.show(line));
    if (this.follows) this.toEnd();
  }

  /** The number of matching lines. */
  get found() {
    return this.find ? this.lines.filter((line) => line.row?.classList.contains("found")).length : 0;
  }

  /** The number of lines that are no notes. */
  get outputCount() {
    return this.lines.filter((line) => line.origin < NOTE).length;
  }

  /** @param {Line} line */
  show(line) {
    const row = line.row ?? document.createElement("div");
    line.row = row;
    if (!this.colours.has(line.replica)) this.colours.set(line.replica, this.colours.size % 8);
    const text = span("text", "");
    const parts = this.find ? [...line.text.matchAll(this.find)].filter((part) => part[0]) : [];
    let at = 0;
    for (const part of parts) {
      const mark = document.createElement("mark");
      mark.textContent = part[0];
      text.append(line.text.slice(at, part.index), mark);
      at = (part.index ?? 0) + part[0].length;
    }
    // A note is a message of the cluster. The backticks in a container's output are its own.
    if (line.origin >= NOTE && at === 0) text.append(...splitAtCode(line.text).map((part, index) => (index % 2 ? code(part) : part)));
    else text.append(line.text.slice(at));
    row.className = `line o${line.origin} c${this.colours.get(line.replica)} ${parts.length ? "found" : ""}`;
    row.hidden = this.only && this.find !== null && parts.length === 0 && line.origin < NOTE;
    const time = span("when", new Date(line.time).toLocaleTimeString("en-GB") + line.time.slice(19, 23));
    row.replaceChildren(time, span("who", this.labels.get(line.replica) ?? line.replica), text);
  }

  /** All lines as plain text. */
  get text() {
    return this.lines.map((line) => `${line.time} ${line.replica} ${line.text}\n`).join("");
  }
}

/** @param {string} textContent */
const code = (textContent) => Object.assign(document.createElement("code"), { textContent });

/** @param {string} name @param {string} text */
function span(name, text) {
  const made = document.createElement("span");
  made.className = name;
  made.textContent = text;
  return made;
}
