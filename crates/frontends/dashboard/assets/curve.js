// Recent resource usage as sparkline points. Pure functions.

/** @typedef {{time: string, cpuMillis: number, memory: number}} Sample */

/** Samples are five seconds apart, and five minutes are kept. */
const STEP = 5000;
const STEPS = 60;

/** A replica with no sample for more than this many steps counts as zero. */
const GAP = 3;

const stepOf = (/** @type {Sample} */ sample) => Math.floor(Date.parse(sample.time) / STEP);

/** @type {WeakMap<Sample[], number[]>} */
const known = new WeakMap();

/** Returns the steps of samples, cached because a page has thousands and draws each twice. @param {Sample[]} samples */
function stepsOf(samples) {
  let steps = known.get(samples);
  if (!steps) known.set(samples, (steps = samples.map(stepOf)));
  return steps;
}

/** Sums several series at every time for which any has a sample. @param {Sample[][]} all @returns {Sample[]} */
export function together(all) {
  const steps = [...new Set(all.flat().map(stepOf))].sort((one, other) => one - other);
  const places = all.map(() => -1);
  return steps.map((step) => {
    const sum = { time: new Date(step * STEP).toISOString(), cpuMillis: 0, memory: 0 };
    all.forEach((samples, index) => {
      while (places[index] + 1 < samples.length && stepOf(samples[places[index] + 1]) <= step) places[index]++;
      const last = samples[places[index]];
      if (!last || step - stepOf(last) > GAP) return;
      sum.cpuMillis += last.cpuMillis;
      sum.memory += last.memory;
    });
    return sum;
  });
}

/**
 * Returns the points of a line, with the newest value on the right and `most` at the top.
 * @param {Sample[]} samples @param {"cpuMillis" | "memory"} what @param {number} most @param {number} width @param {number} height
 */
export function points(samples, what, most, width, height) {
  const steps = stepsOf(samples);
  const last = steps[steps.length - 1] ?? 0;
  const top = Math.max(1, most);
  const places = [];
  for (let index = 0; index < samples.length; index++) {
    const back = last - steps[index];
    if (back >= STEPS) continue;
    const y = 1 - Math.min(1, samples[index][what] / top);
    places.push(`${tenth(width * (1 - back / (STEPS - 1)))},${tenth(height * y)}`);
  }
  return places.join(" ");
}

const tenth = (/** @type {number} */ value) => Math.round(value * 10) / 10;

/** Formats millicores as a number of CPUs. @param {number} millis */
export const processors = (millis) => (millis < 10_000 ? (millis / 1000).toFixed(millis < 100 ? 2 : 1) : String(Math.round(millis / 1000)));
