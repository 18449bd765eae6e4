/** Tells all open lists what changes in a drive: through a dialog, a drop, or an undo after the page was left. */

import { ended } from "../../core/signal.js";
import { learnUsage } from "../drives/usage.js";

/** @typedef {import("./reading.js").Change} Change */
/** @typedef {(bucket: string, change: Change, work: Promise<unknown>) => void} List */

/** @type {Set<List>} */
const lists = new Set();

/** Tells a list about changes until its page closes. @param {List} list */
export function follow(list) {
  lists.add(list);
  ended(() => lists.delete(list));
}

/** Announces a change and the work that makes it. Lists show the change at once, and read the names again when the work
 * has ended; so does the usage.
 * @param {string} bucket @param {Change} change @param {Promise<unknown>} [work] */
export function changed(bucket, change, work = Promise.resolve()) {
  for (const list of lists) list(bucket, change, work);
  work.then(learnUsage, learnUsage);
}
