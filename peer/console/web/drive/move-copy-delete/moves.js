/** Moves of files and folders, from their check to their end. A move is many requests, so the browser keeps its plan, and
 * the page finishes it after a closed tab or an outage. Two tabs may do so at once: every request can be repeated. */

import { h } from "../../core/dom.js";
import { counted, exactly } from "../../core/format.js";
import { random } from "../../core/random.js";
import { ask, at, peersNow, Problem, user } from "../../link/api.js";
import { cannot, isOlder } from "../../link/older.js";
import { progress } from "../../ui/progress.js";
import { fail, toast } from "../../ui/toast.js";
import { carry, each, sources } from "./carry.js";
import { changed } from "../listing/changes.js";
import { choose } from "./clash.js";
import { described } from "../listing/described.js";
import { drives } from "../drives/drives.js";
import { follow } from "../sharing/following.js";
import { isForeign } from "../drives/received.js";

/** `what` names the files for people.
 * @typedef {{what: string, bucket: string, to_bucket: string, steps: import("./carry.js").Step[]}} Move */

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

/** Throws if a file of the move is locked, so that no folder is left half moved. @param {Move} move */
export async function checkLocks({ bucket, steps }) {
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

/** Whether the same request may work later: peers are missing or busy, the session has ended, or the page has gone on at
 * a peer of an earlier version. @param {unknown} error */
const passes = (error) =>
  error instanceof Problem && (!error.status || error.status === 401 || error.more.retry || isOlder(error));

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

/** Carries a move out. Resolves to whether everything has moved; if not, the user has been told.
 * @param {Move} move @param {string} [title] Of its progress. */
export function run(move, title = `Moving ${move.what}`) {
  const id = random(8);
  if (!keep(PLAN + id, { user: user.value?.name, move })) toast("Keep this page open until the move is finished.");
  return attempt(id, move, title, Infinity);
}

/** @param {string} id @param {Move} move @param {string} title
 * @param {number} until What was stored later than this stays where it is. @returns {Promise<boolean>} */
async function attempt(id, move, title, until) {
  const { what, bucket, to_bucket, steps } = move;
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
    forget(id);
    if (stayed.count) {
      const others = stayed.count > 1 ? ` and ${counted(stayed.count - 1, "other file")} were` : " was";
      fail(
        new Error(`“${stayed.first}”${others} stored during or after the move, and can be found under the old name.`),
      );
    }
    return !stayed.count;
  } catch (error) {
    const why = isOlder(error)
      ? cannot("rename")
      : error instanceof Error && error.name !== "AbortError"
      ? error.message
      : "";
    if (passes(error) && localStorage.getItem(PLAN + id)) {
      if (!waiting.has(id)) fail(new Error(`The move of ${what} continues as soon as it can. ${why}`));
      waiting.add(id);
    } else {
      forget(id);
      if (!done && until === Infinity) throw error;
      halfway(move, done, why).catch(fail);
    }
    return false;
  } finally {
    clearInterval(timer);
    running.delete(id);
  }
}

/** Tells the open lists of a move that they did not begin. @param {Move} move @param {Promise<boolean>} work */
function shown({ bucket, to_bucket }, work) {
  for (const one of new Set([bucket, to_bucket])) changed(one, {}, work);
  return work;
}

/** Asks what to do with a move that was stopped or refused half way. @param {Move} move @param {number} done @param {string} why */
async function halfway(move, done, why) {
  const back = reversed(move);
  /** @type {Record<string, string>} */
  const ways = { rest: "Move the rest", ...(back ? { back: "Move everything back" } : {}), leave: "Leave it as it is" };
  const told = h(
    "p",
    {},
    done ? `It stopped after ${counted(done, "file")}. ` : "",
    "Some files are in the new place, and the others in the old one. ",
    back ? "" : "They cannot be moved back, because they may have replaced or joined files there. ",
    why,
  );
  const way = await choose(`Only a part of ${move.what} has moved`, told, ways, why && back ? "back" : "rest");
  const next = way === "rest" ? move : way === "back" && back;
  if (next && await shown(next, run(next))) toast(`${move.what} moved${next === back ? " back" : ""}`);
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
      const work = attempt(id, plan.move, `Finishing the move of ${plan.move.what}`, alive.until);
      if (await shown(plan.move, work)) toast(`The interrupted move of ${plan.move.what} is finished`);
    }
  }
}

setInterval(() => finish().catch(fail), BEAT_MS);
