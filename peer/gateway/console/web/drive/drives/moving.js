/** Which files and folders of the drives are half moved. */

import { signal } from "../../core/signal.js";

/** @typedef {{code: string, message: string}} Reason */
/** A move as `GET /v1/moves` describes it.
 * @typedef {{id: string, bucket: string, to_bucket: string, steps: {key: string, to_key: string, replace: boolean}[], reversible: boolean, started: string, state: "running" | "done" | "stopped", total: number | null, moved: number, left: number, problems: (Reason & {key: string})[], reason: Reason | null}} Job */

/** The user's moves that run, or have left files behind. */
export const jobs = signal(/** @type {Job[]} */ ([]));

/** The names that a move empties or fills in a drive. @param {Job} job @param {string} bucket */
export const namesIn = (job, bucket) => [
  ...(job.bucket === bucket ? job.steps.map((step) => step.key) : []),
  ...(job.to_bucket === bucket ? job.steps.map((step) => step.to_key) : []),
];
