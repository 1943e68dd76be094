// Scheduled jobs with their runs. Backups, their checks and standby copies are jobs too.

import { jobPath, runJob } from "../actions.js";
import { withQuery } from "../address.js";
import { age, h } from "../dom.js";
import { size } from "../model.js";
import { ago, answered, button, choose, link, nameOf, pill, table, to } from "../parts.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { ask, every } from "../store.js";

/** @type {Record<string, string>} */
const TITLES = { "-": "", "volume.backup": "backup", "volume.check": "restore check", "volume.standby": "standby copy", "image.update": "image update" };

const JOBS = [{ title: "Job" }, { title: "Next run" }, { title: "Last run", width: "minmax(0,3fr)" }, { title: "", width: "11rem", class: "buttons" }];
const RUNS = [
  { title: "Run", width: "4rem" }, { title: "Duration", width: "5rem" }, { title: "Node" }, { title: "Result", width: "minmax(0,4fr)" }, { title: "", width: "5rem", class: "buttons" },
];

/** Polls, because runs cannot be watched. @returns {Api.JobView[]} */
export const allJobs = () => ask("jobs", every(5)).data?.items ?? [];

/** @param {Api.JobRun} run */
export function result({ state = "waiting", due, message, step, exitCode, snapshots = [] }) {
  const level = ["failed", "lost", "missed"].includes(state) ? "bad" : state === "completed" ? "good" : "busy";
  const made = snapshots.map(({ id = "", bytes = 0 }) => `snapshot ${id.slice(0, 8)}, ${size(bytes)}`).join("; ");
  return [pill(level, state), h("span", { class: "dim" }, " ", ago(due), " ago "), exitCode ? `exit code ${exitCode} ` : "", (level === "good" && made) || prose(message || step)];
}

/** Renders the jobs of workloads, if they have any. @param {import("../model.js").Workload[]} works @param {Record<string, string>} query */
export function jobs(works, query) {
  if (!works.some((work) => ["schedule", "jobs", "backup", "standby", "autoUpdate"].some((field) => work.object?.definition.spec[field]))) return null;
  const found = allJobs().filter((job) => (job.cron || job.job === "volume.backup") && works.some((work) => work.key === `${job.group}/${job.name}`));
  return found.length > 0 && h("section", { key: "jobs" }, h("h2", null, "Jobs"), table("Jobs", JOBS, found, (job) => {
    const key = `${job.name}/${job.job}`;
    const title = `${nameOf("containers", job.group, job.name).name} ${TITLES[job.job] ?? job.job}`.trim();
    const isOpen = query.runs === key;
    return {
      key,
      cells: [
        h("span", { class: "name" }, title),
        job.paused ? pill("warn", "paused") : job.next && h("span", { class: "dim", title: `${job.cron} ${job.timeZone ?? ""}` }, "in ", ago(job.next)),
        job.last ? result(job.last) : h("span", { class: "dim" }, "never"),
        [
          job.last && h("button", { type: "button", "aria-expanded": String(isOpen), "aria-label": `Runs of ${title}`, onclick: () => choose({ runs: isOpen ? "" : key }) }, "Runs"),
          may("change") && button("Run now", () => runJob(job, title), { label: `Run now: ${title}` }),
        ],
      ],
      below: isOpen && runs(job),
    };
  }));
}

/** Renders the link to the log of a run, if it has started. @param {Api.JobView} job @param {Api.JobRun} run */
export const runLogs = (job, run) =>
  run.started && link(withQuery(to("containers", job.group, job.name, "logs"), { r: `${job.group}-${job.name}-${run.index ?? 1}`, job: job.job, run: run.number }), "Logs");

/** @param {Api.JobView} job */
const runs = (job) => answered(ask(jobPath(job), every(5)), (/** @type {Api.JobHistory} */ history) =>
  table("Runs", RUNS, [...history.runs].sort((one, other) => Number(other.number) - Number(one.number)), (run) => ({
    key: `${run.number} ${run.index}`,
    cells: [
      `#${run.number}`, run.started && run.finished && age(run.started, Date.parse(run.finished)), run.node, result(run),
      runLogs(job, run),
    ],
  })));
