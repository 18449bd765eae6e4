/** Moves of files and folders, from their check to their end. The cluster carries them out if it can (`cluster-moves.js`).
 * Otherwise a move is many requests, so the browser keeps its plan, and the page finishes it after a closed tab or an
 * outage. Two tabs may do so at once: every request can be repeated. */

import { h } from "../../core/dom.js";
import { count, counted, exactly, size } from "../../core/format.js";
import { random } from "../../core/random.js";
import { ask, at, peersNow, Problem, SKEW_MS, user } from "../../link/api.js";
import { sentence } from "../../link/words.js";
import { dialog } from "../../ui/dialog.js";
import { progress } from "../../ui/progress.js";
import { fail, toast } from "../../ui/toast.js";
import { absent, carry, each, sources, vanished } from "./carry.js";
import { changed } from "../listing/changes.js";
import { choose } from "./clash.js";
import { dismiss, preview, start, succeeded, watch } from "./cluster-moves.js";
import { described } from "../listing/described.js";
import { drives } from "../drives/drives.js";
import { beforeMove, consequences, follow, keepEmptied } from "../sharing/following.js";
import { reload } from "../sharing/shared.js";
import { isForeign } from "../drives/received.js";

/** @typedef {import("./cluster-moves.js").Move} Move */
/** @typedef {import("../drives/moving.js").Job} Job */

const MUCH_BYTES = 100_000_000;
/** The peers' reasons in the page's words, by code. @type {Record<string, string>} */
const REASONS = {
  Cancelled: "You stopped it.",
  CredentialEnded: "It stopped because the session or key that started it has ended.",
  NameTaken: "A file of this name exists in the new place.",
  ChangedMeanwhile: "It was stored after the move began.",
};
/** Prefixes of the browser's entries: a move with its user, and when a tab last worked on it. */
const [PLAN, ALIVE] = ["atoll-move-", "atoll-moving-"];
const BEAT_MS = 1_000;
/** A move on which no tab has worked for this long is finished by the next one that looks. */
const ORPHAN_MS = 5_000;
const KEPT_MS = 30 * 86_400_000;
/** The ids of the moves that this tab works on. @type {Set<string>} */
const running = new Set();
/** Moves that wait for the peers; for those, nothing is said again until they are finished. @type {Set<string>} */
const waiting = new Set();

/** The move that undoes this one; null if it replaces files. @param {Move} move @returns {Move | null} */
export const reversed = ({ what, bucket, to_bucket, steps }) =>
  steps.some((one) => one.replace)
    ? null
    : { what, bucket: to_bucket, to_bucket: bucket, steps: steps.map((one) => ({ ...one, key: one.to, to: one.key })) };

/** The move for a later try. @param {Move} move @param {number} began When this try did, at the earliest. */
const repeated = (move, began = peersNow() - 2 * SKEW_MS) => ({ ...move, since: move.since ?? began });

/** Throws if a file of the move is locked, so that no folder is left half moved. @param {Move} move */
async function checkLocks({ bucket, steps }) {
  if (isForeign(bucket) || !(await ask(at(bucket))).lock) return;
  await progress("Looking for locked files", async (tell, ended) => {
    let done = 0;
    for await (const page of sources(bucket, steps, ended)) {
      await each(page, async ({ key }) => {
        ended.throwIfAborted();
        const told = await described(bucket, key).catch(() => null); // the move decides then
        const until = Date.parse(told?.retention?.until ?? "");
        const why = told?.legal_hold ? "under a legal hold" : until > peersNow() && `locked until ${exactly(until)}`;
        if (why) throw new Error(`“${key}” is ${why}, so it cannot be renamed or moved. You can copy it.`);
        tell(done += 1, 0);
      });
    }
  });
}

/** Checks a move, and asks the user if it burdens the backup or changes who sees the files. @param {Move} move */
export async function confirmed(move) {
  const extent = await preview(move);
  if (!extent?.complete || extent.locked) await checkLocks(move);
  if (extent && extent.backup_bytes >= (extent.complete ? MUCH_BYTES : 1)) {
    const title = `The backup will send ${extent.complete ? "" : "more than "}${size(extent.backup_bytes)} again`;
    const why = h(
      "p",
      {},
      `After this move it has to copy ${move.what}, which takes time and space there.`,
    );
    if (!(await dialog(title, [why], () => true, { does: "Continue" }))) return false;
  }
  return await beforeMove(move.bucket, move.to_bucket, move.steps);
}

/** Whether the same request may work later: peers are missing or busy, or the session has ended.
 * @param {unknown} error */
const passes = (error) => error instanceof Problem && (!error.status || error.status === 401 || error.more.retry);

/** @param {string} name @param {unknown} value @returns {boolean} False if the browser has no room. */
function keep(name, value) {
  try {
    localStorage.setItem(name, JSON.stringify(value));
    return true;
  } catch {
    return false;
  }
}

/** @param {string} id */
function forget(id) {
  for (const name of [PLAN, ALIVE]) localStorage.removeItem(name + id);
  waiting.delete(id);
}

/** Carries a move out. Resolves to how many files this try has moved, in words; "" if the user was told of a problem.
 * @param {Move} move @param {string} [title] Of its progress. @param {Job} [earlier] The move that it finishes or undoes. */
export async function run(move, title = `Moving ${move.what}`, earlier = undefined) {
  const reversible = Boolean(reversed(move)) && (earlier?.reversible ?? true);
  const started = (move.steps.length > 1 || move.steps[0]?.folder) && await start(move, reversible);
  if (earlier) dismiss(earlier).catch(fail);
  if (!started) return await runHere(move, title);
  const job = await watch(started, title);
  refresh(move);
  if (job && !succeeded(job) && !document.querySelector("dialog[open]")) review(move, job).catch(fail);
  return await completed(move, job);
}

/** The result of `run`. The cluster tells only a total, which proves that each item has moved for one, or for plain files.
 * @param {Move} move @param {Job} [job] */
export async function completed(move, job) {
  if (!job || !succeeded(job)) return "";
  await keepEmptied(move.bucket, move.to_bucket, move.steps);
  const { steps, since = job.moved ? Date.parse(job.started) : undefined } = move;
  const proven = job.moved >= steps.length && (steps.length === 1 || !steps.some((step) => step.folder));
  return proven || await arrived({ ...move, since }, steps) ? counted(job.moved, "file") : "";
}

/** Whether each doubtful step may have arrived; if not, tells the user. A move skips a missing source, so that it can be
 * repeated. What is at the new name may be another file. @param {Move} move @param {Move["steps"]} doubtful */
async function arrived({ bucket, to_bucket, steps, since }, doubtful) {
  let names = doubtful.map((step) => step.to);
  if (since !== undefined) names = await progress("Checking", (_, ended) => absent(to_bucket, names, ended, { since }));
  const keys = doubtful.filter((step) => names.includes(step.to)).map((step) => step.key);
  if (keys.length) fail(vanished(bucket, keys, keys.length < steps.length ? "Whatever was still there is moved." : ""));
  return !keys.length;
}

/** Reads the lists and links of both places again. @param {Move} move */
export function refresh({ bucket, to_bucket }) {
  for (const name of new Set([bucket, to_bucket])) {
    changed(name, {});
    reload(name).catch(() => {});
  }
}

/** @param {Move} move @param {string} title */
function runHere(move, title) {
  const id = random(8);
  const plan = { user: user.value?.name, move: repeated(move) };
  if (!keep(PLAN + id, plan)) toast("Keep this page open until the move is finished.");
  return attempt(id, move, title, Infinity);
}

/** @param {string} id @param {Move} move @param {string} title
 * @param {number} until What was stored later than this stays where it is. @returns {Promise<string>} */
async function attempt(id, move, title, until) {
  const { what, bucket, to_bucket, steps } = move;
  const again = repeated(move);
  let done = 0;
  const beat = () => keep(ALIVE + id, { at: Date.now(), until: Math.min(until, peersNow()) });
  const timer = setInterval(beat, BEAT_MS);
  beat();
  running.add(id);
  try {
    const stayed = await progress(title, (tell, ended) => {
      const told = (/** @type {number} */ now, /** @type {number} */ of) => tell(done = now, of);
      return follow(bucket, to_bucket, steps, () => carry(bucket, to_bucket, steps, "move", told, ended, until));
    }, "The move is stopped");
    const complete = !stayed.count && await arrived(move, stayed.skipped);
    forget(id);
    if (stayed.count) {
      const others = stayed.count > 1 ? ` and ${counted(stayed.count - 1, "other file")} were` : " was";
      fail(
        new Error(`“${stayed.first}”${others} stored during or after the move, and can be found under the old name.`),
      );
    }
    return complete ? counted(stayed.moved, "file") : "";
  } catch (error) {
    const why = error instanceof Error && error.name !== "AbortError" ? error.message : "";
    if (passes(error) && localStorage.getItem(PLAN + id)) {
      if (!waiting.has(id)) fail(new Error(`The move of ${what} continues as soon as it can. ${why}`));
      waiting.add(id);
    } else {
      forget(id);
      if (!done && until === Infinity) throw error;
      halfway(again, done, why).catch(fail);
    }
    return "";
  } finally {
    clearInterval(timer);
    running.delete(id);
  }
}

/** Tells the open lists of a move that they did not begin. @param {Move} move @param {Promise<string>} work */
function shown({ bucket, to_bucket }, work) {
  for (const one of new Set([bucket, to_bucket])) changed(one, {}, work);
  return work;
}

/** @param {Move} move @param {number | boolean} moved */
export const headline = ({ what }, moved) => moved ? `Only a part of ${what} has moved` : `${what} did not move`;

/** Says what the cluster could not move and why, and asks what to do. @param {Move} move @param {Job} job */
export function review(move, job) {
  const why = (/** @type {import("../drives/moving.js").Reason} */ { code, message }) =>
    REASONS[code] ?? sentence(message, code);
  const moved = job.total ? `${count(job.moved)} of ${counted(job.total, "file")}` : counted(job.moved, "file");
  const unnamed = job.left - job.problems.length;
  const text = h(
    "div",
    { class: "consequences" },
    h("p", {}, `${moved} moved. The rest is in the old place. `, job.reason ? why(job.reason) : ""),
    job.left > 0 &&
      consequences(job.problems.map((problem) => ["warn", `“${problem.key}”: ${why(problem)}`]), Infinity),
    unnamed > 0 && h("p", { class: "soft" }, `And ${counted(unnamed, "more file")}.`),
  );
  return decide(repeated(move, Date.parse(job.started)), text, job.left > 0, job);
}

/** Asks what to do with a move of the page that was stopped or refused half way. @param {Move} move @param {number} done @param {string} why */
function halfway(move, done, why) {
  const text = h(
    "p",
    {},
    done ? `It stopped after ${counted(done, "file")}. ` : "",
    "Some files are in the new place, and the others in the old one. ",
    reversed(move) ? "" : "They cannot be moved back, because they may have replaced or joined files there. ",
    why,
  );
  return decide(move, text, Boolean(why));
}

/** @param {Move} move @param {Element} text @param {boolean} refused @param {Job} [job] */
async function decide(move, text, refused, job) {
  const back = !job || (job.moved && job.reversible) ? reversed(move) : null;
  const rest = reversed(move) ? "Move the rest" : "Move the rest, and replace files of the same name";
  /** @type {Record<string, string>} */
  const ways = { rest, ...(back ? { back: "Move everything back" } : {}), leave: "Leave it as it is" };
  const proposed = refused && back ? "back" : refused && job ? "leave" : "rest";
  const way = await choose(headline(move, job?.moved ?? true), text, ways, proposed);
  if (job && way === "leave") await dismiss(job);
  const next = way === "rest" ? move : way === "back" && back && { ...back, since: 0 }; // some never left
  if (!next || (job && !(await beforeMove(next.bucket, next.to_bucket, next.steps)))) return;
  const files = await shown(next, run(next, undefined, job));
  if (files) toast(`${files} of ${move.what} moved${way === "back" ? " back" : ""}`);
}

/** Finishes the user's moves on which no tab works. */
async function finish() {
  if (!drives.value) return;
  for (const name of Object.keys(localStorage).filter((one) => one.startsWith(PLAN))) {
    const id = name.slice(PLAN.length);
    const alive = JSON.parse(localStorage.getItem(ALIVE + id) ?? "{}");
    if (running.has(id) || Math.abs(Date.now() - alive.at) < ORPHAN_MS) continue;
    const plan = JSON.parse(localStorage.getItem(name) ?? "{}");
    if (!(peersNow() - alive.until < KEPT_MS)) forget(id);
    else if (plan.user === user.value?.name) {
      const move = repeated(plan.move, 0); // plans of earlier versions have no time
      const work = attempt(id, move, `Finishing the move of ${move.what}`, alive.until);
      const files = await shown(move, work);
      if (files) toast(`The interrupted move of ${move.what} is finished: ${files} moved now`);
    }
  }
}

setInterval(() => finish().catch(fail), BEAT_MS);
