/** Decides what an upload sends, under which names, and what it asks. It gets requests and dialogs from its caller.
 *
 * An upload has one record, with a `Step` for each chosen file. The browser keeps it (`link/kept.js`) before the first
 * byte is sent, and adds a note after each file that is stored. A new upload is one whose record is empty. However often
 * an upload is interrupted:
 * - A file that it has noted as stored is not sent again, whatever others have done to it since. If the note was lost, the
 *   stored file is recognised by its size and time.
 * - An answer stays in force. A skipped file stays skipped, and a file keeps the name that "Keep both" gave it.
 * - "Replace" holds only for the version that the user was shown, however late the file is written: it is sent on
 *   condition of that version's ETag. Any other file, and one whose predecessor is gone, needs its name to be free.
 * - Parts that have arrived need no room again.
 * - A folder that has disappeared is not made again without a question. */

import { foldersOf, isUnchanged } from "./names.js";
import { renamed, waits } from "./pick.js";

/** @typedef {import("./pick.js").Picked} Picked */
/** @typedef {import("./names.js").Found} Found */
/**
 * @typedef {object} Step
 * @property {string} source The file's path as it was chosen.
 * @property {string} path Where it is stored. That of an empty folder ends with a slash.
 * @property {number} bytes
 * @property {number} modified
 * @property {"waits" | "stored" | "present" | "skipped"} state `present`: an equal file was there before.
 * @property {string} [over] The version that the user has agreed to replace.
 */
/** A step with its file, if that was chosen this time. `replace`: the ETag of the object that it may replace.
 * `arrived`: the bytes of its parts that the cluster has.
 * @typedef {Step & Picked & {replace?: string, arrived?: number}} Planned */
/** @typedef {{one: Planned, old: Found}} Clash */
/** An unfinished upload in parts. @typedef {{path: string, bytes: number, modified: number, arrived: number}} Begun */
/**
 * @template {Begun} B
 * @typedef {object} Means Paths are below the place of the upload. A question resolves to undefined if the user cancels.
 * @property {(picked: Picked[]) => Promise<{spelled: Picked[], there: Map<string, Found>, blocked: Set<string>, room: import("./room.js").Room | null}>} look `spelled`: the files under the spellings that are stored. `there`, `blocked`: see `lookUp`. `room`: null if it is unknown.
 * @property {(path: string) => Error} kindError The refusal of a blocked path.
 * @property {(folder: string) => Promise<boolean>} isGone
 * @property {(paths: Set<string>) => Promise<B[]>} begun
 * @property {(folder: string) => Promise<"all" | "rest" | undefined>} askGone
 * @property {(clashes: Clash[], counts: {files: number, unchanged: number}) => Promise<"replace" | "both" | "skip" | undefined>} askClash
 * @property {(wanted: Planned[], room: import("./room.js").Room) => Promise<Planned[] | undefined>} fit Those to send. Asks unless all fit.
 * @property {(path: string) => string} beside Another name for a file.
 */

/** @param {Picked} one */
export const sourceOf = (one) => one.source ?? one.path;
/** @param {Found} there */
export const versionOf = (there) => `${there.etag} ${there.modified}`;
/** @param {Found} there */
export const timeOf = (there) => Date.parse(there.changed ?? there.stored ?? there.modified);

/** Whether two records are of the same file. @param {Step} a @param {{bytes: number, modified: number}} b */
const isAlike = (a, b) => a.bytes === b.bytes && a.modified === b.modified;
/** @param {Step} step @param {Found} there */
const isStoredAs = (step, there) => isUnchanged({ size: step.bytes, lastModified: step.modified }, there);

/** Whether the stored object seems to be this file. Without a time of its own, it must have been stored after the file's
 * last change.
 * @param {Clash} clash */
export const seemsSame = ({ one, old }) =>
  old.changed ? isStoredAs(one, old) : one.bytes === old.size && one.modified <= timeOf(old);

/** The step of a file about which nothing is decided yet. @param {Picked} one @returns {Planned} */
export const planned = (one) => ({
  path: one.path,
  file: one.file,
  handle: one.handle,
  source: sourceOf(one),
  bytes: one.file?.size ?? 0,
  modified: one.file?.lastModified ?? 0,
  state: "waits",
});

/** What to do with a file. If it still waits, its name exists and it may not `replace`, the user must be asked.
 * @param {Picked} picked @param {Step | undefined} before Its step in the record. @param {Found | undefined} there
 * @returns {Planned} */
function decided(picked, before, there) {
  const one = planned(picked);
  if (before?.state === "skipped") return { ...one, state: "skipped" };
  if (before && !waits(before) && isAlike(before, one)) return { ...one, state: before.state };
  const over = before && waits(before) ? before.over : undefined;
  if (!there) return { ...one, over }; // the lookup may have failed, so the agreement is kept
  if (!one.file) return { ...one, state: "present" };
  if (over === versionOf(there)) return { ...one, over, replace: there.etag };
  return before && isStoredAs(one, there) ? { ...one, state: "stored" } : one;
}

/** The folders that still get files and have existed by the record, but in which no file was found. Outer ones come first.
 * @param {Planned[]} plan @param {Step[]} record @param {Map<string, Found>} there */
function doubtful(plan, record, there) {
  const around = (/** @type {string[]} */ paths) => new Set(paths.flatMap(foldersOf));
  const existed = record.filter((step) => step.over || step.state === "stored" || step.state === "present");
  const known = around(existed.map((step) => step.path)).add("");
  const seen = around([...there.keys()]);
  const needed = around(plan.filter(waits).map((one) => one.path));
  return [...needed].filter((folder) => known.has(folder) && !seen.has(folder));
}

/** Asks about the names that exist, and writes the answer into their steps. False if the user cancels.
 * @param {Planned[]} plan @param {Map<string, Found>} there @param {boolean} isNew @param {Means<Begun>} means */
async function settleClashes(plan, there, isNew, means) {
  let clashes = plan.flatMap((one) => {
    const old = there.get(one.path);
    return old && waits(one) && !one.replace ? [{ one, old }] : [];
  });
  const all = clashes.length;
  // "Replace" is for the files that differ. Only if none does, the user may want the others sent again.
  if (!isNew || !clashes.every(seemsSame)) {
    for (const { one, old } of clashes) if (isStoredAs(one, old)) one.state = "present";
    clashes = clashes.filter(({ one }) => waits(one));
  }
  if (!clashes.length) return true;
  const files = plan.filter((one) => one.file && waits(one)).length;
  const way = await means.askClash(clashes, { files, unchanged: all - clashes.length });
  for (const { one, old } of clashes) {
    if (way === "skip") one.state = "skipped";
    if (way === "both") one.path = means.beside(one.path);
    if (way === "replace") Object.assign(one, { over: versionOf(old), replace: old.etag });
  }
  return way !== undefined;
}

/** Makes the plan of an upload; undefined if the user cancels. It changes nothing in the cluster. Throws if a file and a
 * folder would get the same name. `stale`: uploads in parts that the record has begun and the plan does not continue. The
 * plan counts on their room, so delete them first.
 * @template {Begun} B @param {Picked[]} picked @param {Step[] | undefined} record That of the upload which this one continues.
 * @param {Means<B>} means @returns {Promise<{plan: Planned[], stale: B[]} | undefined>} */
export async function prepare(picked, record, means) {
  const before = new Map(record?.map((step) => [step.source, step]));
  const aimed = record ? picked.map((one) => renamed(one, before.get(sourceOf(one))?.path ?? one.path)) : picked;
  const { spelled, there, blocked, room } = await means.look(aimed);
  const plan = spelled.map((one) => decided(one, before.get(sourceOf(one)), there.get(one.path)));

  /** @type {string[]} */
  const gone = [];
  for (const folder of record ? doubtful(plan, record, there) : []) {
    if (gone.some((outer) => folder.startsWith(outer)) || !(await means.isGone(folder))) continue;
    gone.push(folder);
    const way = await means.askGone(folder);
    if (!way) return;
    if (way === "rest") continue;
    for (const one of plan) if (one.path.startsWith(folder) && one.state !== "skipped") one.state = "waits";
  }
  for (const { path } of blocked.size ? plan.filter(waits) : []) {
    const refused = [...foldersOf(path), path].find((one) => blocked.has(one));
    if (refused) throw means.kindError(refused);
  }
  if (!(await settleClashes(plan, there, !record, means))) return;

  const wanted = new Map(plan.filter(waits).map((one) => [one.path, one]));
  const recorded = new Map(record?.filter(waits).map((step) => [step.path, step]));
  const stale = [];
  for (const begun of await means.begun(new Set([...wanted.keys(), ...recorded.keys()]))) {
    const [one, step] = [wanted.get(begun.path), recorded.get(begun.path)];
    if (one && isAlike(one, begun)) one.arrived ??= begun.arrived;
    else if (step && isAlike(step, begun)) stale.push(begun);
  }
  if (room && wanted.size) {
    const freed = stale.reduce((sum, begun) => sum + begun.arrived, 0);
    const fitting = await means.fit([...wanted.values()], { ...room, bytes: room.bytes + freed });
    if (!fitting) return;
    const left = fitting.length < wanted.size ? new Set(wanted.values()).difference(new Set(fitting)) : [];
    for (const one of left) one.state = "skipped";
  }

  // What is settled stays in the record, also if its file was not chosen this time.
  for (const one of plan) before.delete(one.source);
  for (const step of before.values()) if (!waits(step)) plan.push({ ...step, file: null });
  return { plan, stale };
}
