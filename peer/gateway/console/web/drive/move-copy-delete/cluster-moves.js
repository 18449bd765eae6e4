/** Starts and follows moves that the cluster carries out by itself. */

import { random } from "../../core/random.js";
import { ask, Problem, query, user } from "../../link/api.js";
import { progress } from "../../ui/progress.js";
import { jobs } from "../drives/moving.js";

/** `what` names the files for people. `since`: what has come to the new names from then on counts as moved by earlier tries.
 * @typedef {{what: string, bucket: string, to_bucket: string, steps: import("./carry.js").Step[], since?: number}} Move */
/** @typedef {import("../drives/moving.js").Job} Job */

const POLL_MS = 250;
const RETRY_MS = 2_000;

/** The ids of the moves that this tab has started or follows. @type {Set<string>} */
export const followed = new Set();

/** @param {Job} job */
export const succeeded = (job) => job.state === "done" && !job.left;

/** @param {string} id @param {Job} [job] */
function learn(id, job) {
  const others = jobs.value.filter((other) => other.id !== id);
  jobs.value = job && !succeeded(job) ? [...others, job] : others;
}

/** Null if the page must move the files itself: the steps are too many or lie in each other, or
 * a policy may allow only some files. @param {string} path @param {Move} move @param {object} more @param {AbortSignal} [signal] */
async function post(path, { bucket, to_bucket, steps }, more, signal) {
  const json = { bucket, to_bucket, steps: steps.map(({ key, to, replace }) => ({ key, to_key: to, replace })) };
  try {
    return await ask(path, { method: "POST", json: { ...json, ...more }, signal });
  } catch (error) {
    if (error instanceof Problem && error.code === "KeyTooLongError") throw error;
    if (error instanceof Problem && [400, 403, 413].includes(error.status)) return null;
    throw error;
  }
}

/** @param {Move} move @returns {Promise<{complete: boolean, backup_bytes: number, locked: string | null} | null>} */
export const preview = (move) =>
  progress("Counting the files", (_, ended) => post("/v1/moves/preview", move, {}, ended), "Nothing was moved");

/** @param {Move} move @param {boolean} reversible False if moving back could take along files that were there.
 * @returns {Promise<Job | null>} */
export function start(move, reversible) {
  const id = random(8);
  followed.add(id);
  return post("/v1/moves", move, { id, reversible }).finally(() => followed.delete(id));
}

/** Shows a move's progress until it has ended. Undefined if it was dismissed elsewhere, or the user has signed out.
 * @param {Job} first @param {string} title */
export function watch(first, title) {
  const { id } = first;
  /** @param {import("./carry.js").Tell} tell @param {AbortSignal} stop */
  const work = async (tell, stop) => {
    /** @type {Job | undefined} */
    let job = first;
    learn(id, job);
    for (let pause_ms = 0; job?.state === "running";) {
      tell(job.moved, job.total ?? 0);
      await new Promise((go) => setTimeout(go, pause_ms));
      try {
        if (stop.aborted) await ask(`/v1/moves/${id}`, { method: "DELETE" });
        [job] = (await ask(`/v1/moves${query({ id })}`)).moves;
        pause_ms = POLL_MS;
      } catch {
        if (!user.value) job = undefined;
        pause_ms = RETRY_MS;
      }
    }
    learn(id, job);
    return job;
  };
  followed.add(id);
  return progress(title, work, "", "You can close this page, but stay signed in.").finally(() => followed.delete(id));
}

/** Removes an ended move from the user's list, in all browsers. @param {Job} job */
export async function dismiss({ id }) {
  await ask(`/v1/moves/${id}?forget=true`, { method: "DELETE" });
  learn(id);
}
