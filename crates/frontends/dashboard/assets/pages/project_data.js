// The stored variables of a project, and its backups and restores.

import { h } from "../dom.js";
import { ago, answered, button, table } from "../parts.js";
import { backUpProject, removeVariable, restoreProject, setVariable } from "../project_actions.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { ask, every, polled } from "../store.js";
import { result } from "./jobs.js";

/** @typedef {import("../dom.js").Child} Child */

const VARIABLE_COLUMNS = [
  { title: "Name", width: "minmax(0,2fr)" },
  { title: "Changed" },
  { title: "", width: "11rem", class: "buttons" },
];

const OPERATION_COLUMNS = [
  { title: "Operation" },
  { title: "Service" },
  { title: "Result", width: "minmax(0,4fr)" },
];

/** @type {Record<string, string>} */
const OPERATIONS = { "volume.backup": "backup", "volume.restore": "restore" };

const OPERATION_LIMIT = 6;

/** @param {string} title @param {Child} buttons @param {...Child} content */
function section(title, buttons, ...content) {
  const actions = may("change") && h("div", { class: "buttons" }, buttons);
  const heading = h("div", { class: "title section" }, h("h2", null, title), actions);
  return h("section", { key: title, class: title.toLowerCase() }, heading, content);
}

/** Renders the names of the variables, without their values. @param {string} group */
export function variables(group) {
  const answer = ask(`projects/${encodeURIComponent(group)}/variables`, every(5));
  // A node of the previous release stores none.
  if (answer.error?.code === "not_found") return null;
  const waiting = "The services still run with earlier values. The next `smrctl up`, apply or " +
    "sync releases the changes.";
  return section(
    "Variables",
    button("Add", () => setVariable(group), { label: "Add a variable" }),
    polled("problems")?.unreleasedVariables?.includes(group) &&
      h("p", { class: "notice" }, prose(waiting)),
    answered(answer, ({ items }) => variableTable(group, items)),
  );
}

/** @param {string} group @param {Api.ProjectVariable[]} all */
function variableTable(group, all) {
  if (all.length === 0) return h("div", { class: "empty" }, "No stored variables.");
  return table("Variables", VARIABLE_COLUMNS, all, ({ name, changed }) => ({
    key: name,
    cells: [
      h("span", { class: "name" }, name),
      h("span", { class: "dim" }, ago(changed), " ago"),
      may("change") && [
        button("Change", () => setVariable(group, name), { label: `Change ${name}` }),
        button("Remove", () => removeVariable(group, name), { label: `Remove ${name}` }),
      ],
    ],
  }));
}

/**
 * Renders the latest backups and restores, if a service has `backup`.
 * @param {string} group
 * @param {import("../model.js").Workload[]} works
 */
export function backups(group, works) {
  if (!works.some((work) => work.object?.definition.spec.backup)) return null;
  return section(
    "Backups",
    [
      button("Back up", () => backUpProject(group)),
      button("Restore", () => restoreProject(group)),
    ],
    answered(ask("operations", every(5)), ({ items }) => operationTable(group, items)),
  );
}

/** @param {string} group @param {Api.OperationView[]} all */
function operationTable(group, all) {
  const own = all.filter((it) => it.group === group && it.job in OPERATIONS);
  if (own.length === 0) return h("div", { class: "empty" }, "No recent backups.");
  return table("Backups", OPERATION_COLUMNS, own.slice(-OPERATION_LIMIT).reverse(), (it) => ({
    key: `${it.id} ${it.index}`,
    cells: [h("span", { class: "name" }, OPERATIONS[it.job]), it.name, result(it)],
  }));
}
