// Actions on a whole project. The cluster plans each one, and refuses it if the project has changed
// since the user saw that plan.

import { isShown, now, question } from "./dialog.js";
import { h } from "./dom.js";
import { size } from "./model.js";
import { ago, answered, button, table } from "./parts.js";
import { prose } from "./prose.js";
import { api } from "./session.js";
import { changed } from "./store.js";

/** Milliseconds between two questions whether the nodes have listed the backups. */
const LISTING_INTERVAL = 500;

const BACKUP_COLUMNS = [
  { title: "Made", width: "minmax(0,1.6fr)" },
  { title: "Services" },
  { title: "State" },
  { title: "Size", width: "4.5rem" },
  { title: "", width: "6rem", class: "buttons" },
];

/**
 * @param {string} group
 * @param {Api.ProjectActionRequest} request
 * @returns {Promise<Required<Api.ProjectPlan>>}
 */
function send(group, request) {
  const body = JSON.stringify(request);
  return api(`projects/${encodeURIComponent(group)}/actions`, { method: "POST", body });
}

/**
 * Shows the plan of an action, and asks for confirmation.
 * @param {string} group
 * @param {Api.ProjectAction} action
 * @param {import("./dialog.js").Question} dialog
 */
async function offer(group, action, dialog) {
  const { digest, steps, losses, notes } = await send(group, { action, dryRun: true });
  if (steps.length === 0) {
    const effect = () => h("p", null, `This would change nothing in ${group}.`);
    question({ title: "Nothing to do", effect });
    return;
  }
  question({
    ...dialog,
    wide: true,
    effect: () => [
      h("ul", { class: "plan" }, steps.map((step) => h("li", null, prose(step)))),
      losses.map((loss) => h("p", { class: "notice" }, prose(loss))),
      notes.map((note) => h("p", { class: "dim" }, "Note: ", prose(note))),
    ],
    run: () => send(group, { action, confirmed: digest }),
  });
}

/** @param {string} group */
export const stopProject = (group) => now(() => offer(group, { type: "stop" }, {
  title: `Stop ${group}?`,
  action: "Stop",
  danger: true,
  command: () => `smrctl stop ${group}`,
}));

/** @param {string} group */
export const startProject = (group) => now(() => offer(group, { type: "start" }, {
  title: `Start ${group}?`,
  action: "Start",
  command: () => `smrctl start ${group}`,
}));

/** @param {string} group */
export const backUpProject = (group) => now(() => offer(group, { type: "backup" }, {
  title: `Back up ${group}?`,
  action: "Back up",
  command: () => `smrctl volume backup ${group}`,
}));

/**
 * Asks for a value, and for a name unless it is given.
 * @param {string} group
 * @param {string} [known]
 */
export function setVariable(group, known) {
  const variable = { name: known ?? "", value: "" };
  const input = (/** @type {string} */ tag, /** @type {"name" | "value"} */ part) => h(tag, {
    "name": part,
    "value": variable[part],
    "required": true,
    "autocomplete": "off",
    "autocapitalize": "off",
    "spellcheck": "false",
    "data-first": true,
    "oninput": (/** @type {any} */ event) => (variable[part] = event.target.value),
  });
  question({
    title: known ? `Change ${known}` : `Add a variable to ${group}`,
    effect: () => [
      !known && h("label", { class: "typed" }, "Name", input("input", "name")),
      h("label", { class: "typed" }, "Value", input("textarea", "value")),
    ],
    action: "Review",
    run: () => offer(group, { type: "variables", patch: { set: [variable] } }, {
      title: `Store ${variable.name} in ${group}?`,
      action: "Store",
      command: () => `smrctl var set ${group} ${variable.name}`,
    }),
  });
}

/** @param {string} group @param {string} name */
export const removeVariable = (group, name) =>
  now(() => offer(group, { type: "variables", patch: { remove: [name] } }, {
    title: `Remove ${name} from ${group}?`,
    action: "Remove",
    danger: true,
    command: () => `smrctl var rm ${group} ${name}`,
  }));

/** Lists the backups at the project's target, so that the user can choose. @param {string} group */
export async function restoreProject(group) {
  /** @type {{data?: Api.ProjectBackupList, error?: unknown}} */
  const answer = {};
  const dialog = question({
    title: `Restore ${group}`,
    wide: true,
    effect: () => answered(answer, ({ items }) => backupTable(group, items)),
  });
  try {
    await send(group, { action: { type: "listBackups" } });
    while (!answer.data && isShown(dialog)) {
      await new Promise((done) => setTimeout(done, LISTING_INTERVAL));
      const list = await api(`projects/${encodeURIComponent(group)}/backups`);
      if (!list.isPending) answer.data = list;
    }
  } catch (error) {
    answer.error = error;
  }
  changed();
}

/** @param {string} group @param {Api.ListedBackup[]} backups */
function backupTable(group, backups) {
  if (backups.length === 0) return h("p", null, "The target has no backup of this project yet.");
  return table("Backups to restore", BACKUP_COLUMNS, backups, (backup) => {
    const made = new Date(backup.time).toLocaleString();
    return {
      key: backup.id,
      cells: [
        [made, h("div", { class: "dim" }, ago(backup.time), " ago")],
        backup.services.join(", "),
        backup.consistency,
        size(backup.bytes),
        button("Choose", () => restore(group, backup), { label: `Choose the backup of ${made}` }),
      ],
    };
  });
}

/** @param {string} group @param {Api.ListedBackup} backup */
const restore = (group, { id, subject }) =>
  now(() => offer(group, { type: "restore", backup: id }, {
    title: `Replace the data of ${group}?`,
    action: "Restore",
    danger: true,
    typed: group,
    command: () => `smrctl volume restore ${subject} --snapshot ${id}`,
  }));
