// Repositories as a tree: desired state, cluster state and what a sync would change.

import { refresh, remove, sync } from "../actions.js";
import { h } from "../dom.js";
import { brief, gitopsLevel, gitopsTree, matches, withAbove } from "../model.js";
import { ago, button, check, field, find, link, losses, nothing, objectLink, pill, table, to } from "../parts.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { derived, lists } from "../store.js";

/** @typedef {import("../model.js").Branch} Branch @typedef {import("../app.js").Known} Known @typedef {import("../dom.js").Child} Child */

/** @type {Record<Api.GitopsObjectState, import("../model.js").Level>} */
const LEVELS = { synced: "good", kept: "good", missing: "warn", drifted: "warn", extra: "warn", not_owner: "bad" };

const COLUMNS = [
  { title: "Object", width: "minmax(0,1.5fr)" }, { title: "State", width: "9rem" }, { title: "Ready", width: "6rem" }, { title: "Source", width: "minmax(0,1.4fr)" },
  { title: "Pending changes", width: "minmax(0,1.8fr)" }, { title: "", width: "10.5rem", class: "buttons" },
];

const whole = derived(["gitops"], () => gitopsTree(lists.gitops));

/** @param {import("../address.js").Address} address @param {Known} known */
export function gitops({ group, name, query }, known) {
  const all = whole();
  if (group && name) return one(all, `${group}/${name}`, query, known);
  if (all.length === 0) return [h("h1", null, "GitOps"), h("div", { class: "empty" }, h("p", null, "No repositories. Create a `gitops` object to deploy from a Git repository."))];
  return [h("h1", null, "GitOps"), tree("Repositories", all, query, known)];
}

/** @param {Branch[]} all @param {string} key @param {Record<string, string>} query @param {Known} known */
function one(all, key, query, known) {
  const at = all.findIndex((branch) => branch.view && branch.name === key);
  const { view, above, depth } = all[at] ?? {};
  if (!view) return [h("h1", null, key), h("p", null, "Repository not found. It may have been deleted. ", link(to("gitops"), "All repositories"))];
  const { status, key: { group, name } } = view;
  const { state = "created", commit, synced } = status;
  const end = all.findIndex((branch, index) => index > at && branch.depth <= depth);
  const below = all.slice(at + 1, end < 0 ? undefined : end);
  const mistakes = status.mistakes ?? [];
  return [
    h("nav", { class: "above", "aria-label": "Applied by" }, link(to("gitops"), "All repositories"), above.map((name) => [" / ", link(to("gitops", ...name.split("/")), name)])),
    h("div", { class: "title" }, h("h1", null, h("span", { class: "dim" }, group), " / ", name), pill(gitopsLevel(state), state), ago(status.since),
      may("change") && h("div", { class: "buttons" }, acts(view), h("details", { class: "more" }, h("summary", null, "More"), h("div", null, button("Delete", () => remove("gitops", group, name), { class: "danger" }))))),
    h("p", { class: "dim" }, [view.repository, view.revision, view.directory].filter(Boolean).join(" "), view.automaticSync ? ", automatic sync" : ", manual sync", status.nextPoll && [", next poll in ", ago(status.nextPoll)]),
    status.reason && h("p", { class: "notice" }, prose(status.reason.message)),
    mistakes.length > 0 && h("ul", { class: "problem" }, mistakes.map((text) => h("li", { key: text }, prose(text)))),
    commit && h("p", null, "Latest commit: ", h("code", null, commit.id?.slice(0, 7)), ` ${commit.subject}, by ${commit.author}, `, ago(commit.time), " ago"),
    h("h2", null, "Objects"),
    below.length === 0 ? nothing(0, "objects") : tree("Objects", below, query, known),
    synced && [h("h2", null, "Sync history"), h("ul", { class: "syncs" }, [synced, ...(status.history ?? [])].map((sync) =>
      h("li", { key: sync.time }, ago(sync.time), " ago: ", h("code", null, sync.commit?.id?.slice(0, 7)), ` ${sync.commit?.subject}`, h("span", { class: "dim" }, ` ${sync.created} created, ${sync.changed} changed, ${sync.removed} removed${sync.by ? `, by ${sync.by}` : ""}`), losses(sync.losses))))],
  ];
}

/** Renders all levels of the tree. @param {string} label @param {Branch[]} all @param {Record<string, string>} query @param {Known} known */
function tree(label, all, { find: text = "", differs = "" }, known) {
  const top = Math.min(...all.map((branch) => branch.depth));
  const found = !text && !differs ? all : withAbove(all, ({ name, kind, object, view }) =>
    (!differs || (object ? LEVELS[object.state] !== "good" : gitopsLevel(view?.status.state) !== "good")) && matches(text, kind, name, object?.file, view?.repository));
  const works = new Map(known.workloads.map((work) => [work.key, work]));
  const workOf = (/** @type {Branch} */ { kind, name }) => (kind === "containers" ? works.get(name) : undefined);
  return [
    h("div", { class: "filters" }, find(text, "Search name, kind, file, repository"), check("Only differences", "differs", differs === "1")),
    found.length === 0 ? nothing(all.length, "objects") : table(label, COLUMNS, found, (branch) => {
      const { name, kind, depth, above, object, view } = branch;
      const [group, own] = name.split("/");
      const place = h("div", { class: "branch", style: { "--depth": String(depth - top) } },
        objectLink(kind, group, own), h("span", { class: "dim" }, ` ${kind}`), above.length > 0 && h("span", { class: "unseen" }, `, from ${above.at(-1)}`));
      return { key: branch.key, ...(view ? repository(view, object, place) : compared(/** @type {Api.GitopsObject} */ (object), workOf(branch), place)) };
    }, (branch) => {
      const work = workOf(branch);
      return `${top} ${work?.level} ${work?.ready} ${work?.wanted}`;
    }),
  ];
}

/** @param {Api.GitopsView} view */
const acts = (view) => may("change") && [button("Refresh", () => refresh(view)), button("Sync", () => sync(view))];

/** @param {Api.FieldChange[] | undefined} all */
const fields = (all) => (all ?? []).map((change) => field(change, brief));

/** Renders the row of a repository, which may itself be an object of another. @param {Api.GitopsView} view @param {Api.GitopsObject | undefined} object @param {Child} place */
function repository(view, object, place) {
  const { state = "created", commit, mistakes = [], reason } = view.status;
  const level = gitopsLevel(state);
  return {
    level,
    cells: [
      place, pill(level, state), view.replicas > 0 && `${view.ready} of ${view.replicas}`,
      [h("span", { class: "address" }, view.repository), h("span", { class: "dim" }, ` ${view.revision}`), commit && [" ", h("code", null, commit.id?.slice(0, 7)), ` ${commit.subject}`]],
      [prose(mistakes[0] ?? reason?.message), mistakes.length > 1 && ` and ${mistakes.length - 1} more`, fields(object?.changes)],
      acts(view),
    ],
  };
}

/** Renders the row of any other object. @param {Api.GitopsObject} object @param {import("../model.js").Workload | undefined} work @param {Child} place */
const compared = (object, work, place) => ({
  level: LEVELS[object.state],
  cells: [
    place, pill(LEVELS[object.state] ?? "busy", object.state), work && pill(work.level, `${work.ready} of ${work.wanted}`),
    h("span", { class: "address" }, object.file ?? ""), [!object.changes?.length && prose(object.message), (object.losses ?? []).map((it) => h("div", null, prose(it.message))), fields(object.changes)], null,
  ],
});
