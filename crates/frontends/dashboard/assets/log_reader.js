// Reads one log into a view, and continues it from its cursor after every interruption.

import { LogView } from "./log.js";
import { changed, readLogs } from "./store.js";

/** Maximum number of services and replicas in a request, as in `log_feed.rs`. */
export const MAX_SOURCES = 50;

/**
 * The fields of `LogRequest` that stay the same while a log is read.
 * @typedef {object} LogQuery
 * @property {boolean} follow
 * @property {number} [tail]
 * @property {number} [since]
 * @property {string} [find]
 * @property {[string, number]} [run]
 */

let requests = 0;

export class LogReader {
  /** @param {string} key identifies the log @param {LogQuery} query */
  constructor(key, query) {
    this.key = key;
    this.view = new LogView(changed);
    /** @type {LogQuery & {id: number, of: string[], cursor?: string}} */
    this.request = { ...query, id: 0, of: [] };
    this.isReading = false;
    this.isDone = false;
  }

  /**
   * Reads these services or replicas from now on.
   * @param {string[]} sources
   */
  read(sources) {
    const { request } = this;
    const isKnown = sources.every((it) => request.of.includes(it));
    if (this.isDone || sources.length === 0 || (this.isReading && isKnown)) return;

    // The last lines of a service that has been removed may still be on their way.
    request.of = [...new Set([...sources, ...request.of])].slice(0, MAX_SOURCES);
    request.id = ++requests;
    this.isReading = true;
    readLogs(request, ({ lines, cursor, done }) => {
      request.cursor = cursor;
      this.isDone = done;
      if (done) this.pause();
      this.view.add(lines);
    });
  }

  pause() {
    this.isReading = false;
    readLogs(null);
  }
}
