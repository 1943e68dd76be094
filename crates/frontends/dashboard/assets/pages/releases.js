// The releases of a project, and its rollback.

import { now, question } from "../dialog.js";
import { h } from "../dom.js";
import { brief, stepOf } from "../model.js";
import { ago, answered, button, field, losses, nameList, pill, table } from "../parts.js";
import { prose } from "../prose.js";
import { api, may } from "../session.js";
import { ask, every } from "../store.js";

const COLUMNS = [
  { title: "Release", width: "7rem" },
  { title: "State", width: "minmax(0,2fr)" },
  { title: "Changed", width: "minmax(0,1.5fr)" },
  { title: "Applied", width: "minmax(0,1.5fr)" },
  { title: "Actions", width: "6rem" },
];

/**
 * The colours of the leader's verdicts. Any other state is a release in progress.
 * @type {Record<string, import("../model.js").Level>}
 */
const LEVELS = { ready: "good", failed: "bad", paused: "warn", rolled_back: "warn" };

/**
 * @param {string} name
 * @param {import("../model.js").Workload[]} works the services in the project's group
 */
export function releases(name, works) {
  const { group } = works[0];
  const revisions = works.map((work) => work.object?.revision);
  const answer = ask(`projects/${encodeURIComponent(group)}`, `${revisions} ${every(5)}`);
  const since = changesSince(answer.data?.releases?.[0], works);
  // A group that no Compose file has created has no releases, but can be rolled back too.
  const content = answer.error?.code === "not_found"
    ? releaseTable(name, {}, false)
    : answered(answer, (project) => releaseTable(name, project, Boolean(since)));
  const canRollBack = may("change") && works.some((work) => work.generation > 1);
  const label = `Roll back ${name}`;
  const action = canRollBack && button("Roll back", () => offerRollback(name, group), { label });
  return h(
    "section",
    { key: "releases", class: "releases" },
    h(
      "div",
      { class: "title section" },
      h("h2", null, "Releases"),
      h("div", { class: "buttons" }, action),
    ),
    since,
    content,
  );
}

/**
 * An edit or an automatic rollback records no release, so the newest release may not be what
 * runs. Names the services for which it is not.
 * @param {Api.Release | undefined} release
 * @param {import("../model.js").Workload[]} works
 */
function changesSince(release, works) {
  const names = works
    .filter((work) => !stepOf(work.object))
    .filter((work) => work.generation > (release?.services?.[work.name] ?? Infinity))
    .map((work) => work.name);
  const text = `Changed or rolled back since release ${release?.number}: `;
  return names.length > 0 && h("p", { key: "since", class: "dim since" }, text, nameList(names));
}

/**
 * @param {string} name
 * @param {Api.ProjectView} project
 * @param {boolean} isEdited whether a service has changed since the newest release
 */
function releaseTable(name, { group = name, releases: all = [] }, isEdited) {
  if (all.length === 0) {
    return h("div", { class: "empty" }, "No releases. Applying a Compose file records one.");
  }
  return table("Releases", COLUMNS, all, (release) => {
    const { number, status, changed = [], steps = [], restores, time, by, commit } = release;
    const rollback = restores ? `rollback to release ${restores}` : restores === 0 && "rollback";
    const details = status?.message ? prose(status.message) : rollback;
    const isCurrent = release === all[0] && !isEdited;
    const canReturn = may("change") && !isCurrent && status?.state !== "failed";
    const label = `Return ${name} to release ${number}`;
    const state = status?.state ?? "progressing";
    const source = commit && [", commit ", h("code", null, commit.slice(0, 7))];
    return {
      key: String(number),
      cells: [
        h("strong", null, `Release ${number}`),
        [pill(LEVELS[state] ?? "busy", state), " ", details],
        nameList(changed.filter((it) => !steps.includes(it))),
        h("span", { class: "dim" }, ago(time), " ago", by && ` by ${by}`, source),
        canReturn && button("Return", () => offerRollback(name, group, number), { label }),
      ],
    };
  });
}

/**
 * @param {Api.RollbackRequest} request
 * @returns {Promise<Api.RollbackResponse>}
 */
const requestRollback = (request) =>
  api("rollback", { method: "POST", type: "application/json", body: JSON.stringify(request) });

/**
 * Shows what a rollback would change, and asks for confirmation.
 * @param {string} name
 * @param {string} group
 * @param {number} [to] the release; by default the last good one
 */
const offerRollback = (name, group, to) => now(async () => {
  const projects = [group];
  const plan = await requestRollback({ projects, to, dryRun: true });
  const { results = [], warnings = [], releases: [release] = [], revision } = plan;
  const services = results.filter((it) => !release?.steps?.includes(it.key.name));
  const target = release?.restores ? `release ${release.restores}` : "their last good release";
  const notes = warnings.map((it) => h("p", { class: "notice" }, prose(it.message)));
  if (results.length === 0) {
    question({ title: `Nothing to roll back in ${name}`, effect: () => notes });
    return;
  }
  question({
    title: `Roll back ${name}?`,
    wide: true,
    effect: () => [
      h("p", null, `Returns these services to ${target}.`),
      h("ul", { class: "plan" }, services.map(plannedChange)),
      losses(plan.losses),
      notes,
    ],
    action: "Roll back",
    command: () => `smrctl rollback ${group}${to ? ` --to ${to}` : ""}`,
    // Another client may apply a release while the dialog is open. With the plan's revision, the
    // cluster refuses to roll back changes that the user has not seen.
    run: () => requestRollback({ projects, to, revision }),
  });
});

/** @param {Api.RollbackResult} result */
const plannedChange = ({ key, changes }) => h(
  "li",
  null,
  h("strong", null, key.name),
  changes.map((change) => field(change, brief)),
);
