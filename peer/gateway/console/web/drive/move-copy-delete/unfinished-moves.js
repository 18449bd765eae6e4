/** Shows the user's moves that still run or have left files behind, wherever they were started. */

import { poll } from "../../core/attention.js";
import { h } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { counted } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { effect, untracked } from "../../core/signal.js";
import { ask, leaving, user } from "../../link/api.js";
import { dialog } from "../../ui/dialog.js";
import { fail, messages, tasks, toast } from "../../ui/toast.js";
import { isUploadingInto } from "../../upload/queue.js";
import { jobs, namesIn } from "../drives/moving.js";
import { nameAt } from "../sharing/shared.js";
import { followed, succeeded, watch } from "./cluster-moves.js";
import { completed, headline, refresh, review } from "./moves.js";

/** @typedef {import("../drives/moving.js").Job} Job */

const LOOK_MS = 30_000;
const MAX_CARDS = 3;

/** @param {Job} job @returns {import("./cluster-moves.js").Move} */
const moveOf = ({ bucket, to_bucket, steps, reversible }) => ({
  what: steps.length === 1 ? `“${nameAt(bucket, steps[0]?.key ?? "")}”` : counted(steps.length, "item"),
  bucket,
  to_bucket,
  since: reversible ? 0 : undefined, // it may finish or take back an earlier move
  steps: steps.map(({ key, to_key, replace }) => ({ key, to: to_key, replace, folder: !key || key.endsWith("/") })),
});

/** Throws if one of these folders is being uploaded to, is half moved, or lies in or around one that is.
 * @param {string} bucket @param {import("./carry.js").Item[]} items */
export function checkSettled(bucket, items) {
  const growing = items.find(({ key, folder }) => folder && isUploadingInto(bucket, key));
  if (growing) {
    throw new Error(`The upload to “${nameAt(bucket, growing.key)}” is still running. Wait for it, or stop it.`);
  }
  for (const job of jobs.value) {
    const { what } = moveOf(job);
    const folders = namesIn(job, bucket).filter((name) => !name || name.endsWith("/"));
    const overlaps = (/** @type {string} */ key) =>
      folders.some((name) => name.startsWith(key) || key.startsWith(name));
    if (!items.some(({ key, folder }) => folder && overlaps(key))) continue;
    if (job.state === "running") throw new Error(`The move of ${what} is still running. Wait for it, or stop it.`);
    throw new Error(`The move of ${what} is not finished. Choose “Review” first.`);
  }
}

/** @param {Job} job */
async function adopt(job) {
  const move = moveOf(job);
  const ended = await watch(job, `Moving ${move.what}`);
  refresh(move);
  const files = await completed(move, ended);
  if (files) toast(`${files} of ${move.what} moved`);
}

/** Fetches the user's moves. If that fails, the known ones stay. */
export async function look() {
  if (!user.value || document.hidden) return;
  const before = jobs.value;
  /** @type {Job[] | undefined} */
  const all = (await ask("/v1/moves").catch(() => null))?.moves;
  if (!all || jobs.value !== before) return; // the answer may be older than what the page knows
  const route = (/** @type {Job} */ job) => JSON.stringify([job.bucket, job.to_bucket, job.steps]);
  const latest = new Map(all.map((job) => [route(job), job])); // a repetition takes over what was left
  const open = [...latest.values()].filter((job) => !succeeded(job));
  if (open.length || before.length) jobs.value = open;
  for (const job of open) if (job.state === "running" && !followed.has(job.id)) adopt(job).catch(fail);
}

/** @param {{value: Job}} entry */
function card({ value: job }) {
  const move = moveOf(job);
  return h(
    "div",
    { class: "toast error" },
    icon("warn"),
    h("p", {}, headline(move, job.moved)),
    h("button", { onclick: () => review(move, job).catch(fail) }, "Review"),
  );
}

leaving.agreed = async () => {
  if (!jobs.value.some((job) => job.state === "running")) return true;
  const text = h("p", {}, "Signing out stops the move, if you started it in this browser. You can finish it later.");
  return Boolean(await dialog("Files are still moving", [text], () => true, { does: "Sign out" }));
};

const ended = () => jobs.value.filter((job) => job.state !== "running").slice(-MAX_CARDS);
tasks.append(
  each(h("div", { class: "tasks", role: "status", hidden: () => !ended().length }), ended, (job) => job.id, card),
);
effect(() => {
  if (user.value) untracked(look);
  else jobs.value = [];
});
effect(() => ended().length && messages());
poll(look, LOOK_MS);
