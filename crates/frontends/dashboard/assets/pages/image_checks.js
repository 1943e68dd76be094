// What registries last said about the images of a project, and the last message of its updates.

import { h } from "../dom.js";
import { ago, command, pill, table } from "../parts.js";
import { prose } from "../prose.js";
import { ask, every } from "../store.js";

const COLUMNS = [
  { title: "Service" },
  { title: "Image", width: "minmax(0,2fr)" },
  { title: "Newer image", width: "minmax(0,3fr)" },
  { title: "Newer tag" },
  { title: "Checked", width: "6rem" },
];

/** After this many milliseconds, the commands of a failed update would undo too much. */
const NEWS_AGE = 24 * 3600 * 1000;

/**
 * Renders the last checks of workloads, if there were any.
 * @param {import("../model.js").Workload[]} works of one group
 */
export function imageChecks(works) {
  if (works.length === 0) return null;
  /** @type {Api.ImageCheckList | undefined} */
  const list = ask(`images/checks?group=${encodeURIComponent(works[0].group)}`, every(15)).data;
  const names = new Set(works.map((work) => work.key));
  const found = (list?.items ?? []).filter((it) => it.checked && names.has(keyOf(it)));
  if (found.length === 0) return null;

  const rows = table("Images", COLUMNS, found, (it) => ({ key: keyOf(it), cells: cells(it) }));
  return h("section", { key: "images" }, h("h2", null, "Images"), rows, found.map(lastMessage));
}

/** @param {Api.ImageCheckView} check */
const keyOf = (check) => `${check.group}/${check.name}`;

/** @param {Api.ImageCheckView} check */
const cells = (check) => [
  h("span", { class: "name" }, check.name),
  check.image,
  newerImage(check),
  h("span", { title: check.tagsNote }, check.newerTag),
  h("span", { class: "dim" }, ago(check.checked), " ago"),
];

/** @param {Api.ImageCheckView} check */
function newerImage({ error, seen, due, note }) {
  if (error) return [pill("bad", "unknown"), " ", prose(error)];
  if (!seen) return pill("good", "up to date");
  const plan = [due && ["; due in ", ago(due)], note && ["; ", prose(note)]];
  return [pill("warn", "newer"), h("span", { class: "dim" }, " seen ", ago(seen), " ago", plan)];
}

/** @param {Api.ImageCheckView} check */
function lastMessage({ name, news }) {
  if (!news?.time || news.state === "newer image") return null;
  const isRecent = Date.now() - Date.parse(news.time) < NEWS_AGE;
  const when = h("span", { class: "dim" }, ago(news.time), " ago: ");
  const help = news.state === "update failed" && isRecent && command(news.help ?? "");
  return h("div", { key: name }, h("p", null, when, prose(news.message)), help);
}
