// The counts, states and times that the server states (`Summary` in `smr_wire`). `smrctl status`
// prints the same ones, so pages have no rules of their own.

import { lists } from "./store.js";

/**
 * @typedef {import("./model.js").Standing} Standing
 * @typedef {import("./model.js").Count} Count
 *
 * @typedef {object} Project
 * @property {string} name
 * @property {Standing} standing
 * @property {Count} count
 * @property {string[]} nodes
 * @property {string | null} changed
 *
 * @typedef {object} NodeSummary
 * @property {string} state
 * @property {Standing} standing
 * @property {number} replicas
 * @property {number} moved
 *
 * @typedef {{count: Count, failing: number, nodes: number, readyNodes: number | null}} Totals
 */

/** @param {string} kind */
const all = (kind) =>
  [...lists.summary].filter(([key]) => key.startsWith(`${kind}/`)).map(([, value]) => value);

/** @returns {Project[]} */
export const allProjects = () => all("project");

/** @returns {import("./model.js").Service[]} */
export const allServices = () => all("service");

/** @param {string} name @returns {Project | undefined} */
export const projectNamed = (name) => lists.summary.get(`project/${name}`);

/** @param {Api.NodeView} node @returns {NodeSummary} */
export const nodeSummary = (node) => lists.summary.get(`node/${node.id}`);

/** @param {Api.ReplicaStatus} status @returns {Standing} */
export const replicaStanding = ({ key }) =>
  lists.summary.get(`service/${key.group}/${key.name}`).replicas[key.index];

/** @returns {Totals} */
export const totals = () => lists.summary.get("totals");

/** The stream sends them in the order of their changes. */
export const sortedNodes = () => [...lists.nodes.values()].sort((one, other) => one.id - other.id);
