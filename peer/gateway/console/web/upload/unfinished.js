/** Unfinished uploads from an earlier page or another browser. If this browser has kept handles, one click continues
 * them; otherwise the user chooses the files again. */

import { h } from "../core/dom.js";
import { effect, signal, untracked } from "../core/signal.js";
import { counted, size, when } from "../core/format.js";
import { beside, choose } from "../drive/move-copy-delete/clash.js";
import { ask, at, query, user } from "../link/api.js";
import { forget, keep, kept } from "../link/kept.js";
import { toast } from "../ui/toast.js";
import { abort, arrivedOf, begun } from "./begun.js";
import { isUnchanged } from "./names.js";
import { again as read, chosen, isFile, renamed, waits } from "./pick.js";
import { ended, idOf, isBusy, rows } from "./queue.js";
import { upload } from "./start.js";

/** `parts`: a single file's upload in parts. `handles`: empty if the files have to be chosen again. `steps`: absent if
 * another browser or an earlier page began it.
 * @typedef {{id: string, name: string, folder: boolean, loose: string, bucket: string, prefix: string, steps?: import("./plan.js").Step[], parts?: import("./begun.js").InParts, bytes: number, modified: number, files: number, arrived: import("../core/signal.js").Signal<number>, handles: any[]}} Unfinished */

const LATER_MS = 1_500;

export const unfinished = signal(/** @type {Unfinished[]} */ ([]));

effect(() => {
  const name = user.value?.name;
  untracked(() => {
    unfinished.value = [];
    if (name) setTimeout(reload, LATER_MS);
  });
});

// The user may upload the same again, instead of continuing it.
ended.add((row) => row.files.size || without({ id: idOf(row) }));

/** Loads the list again. If no peer answers, the next call tries again. */
export async function reload() {
  const name = user.value?.name;
  if (!name) return;
  const over = rows.value.filter((row) => !isBusy(row)); // the others may end while the answers are on their way
  try {
    const [inParts, entries] = await Promise.all([begun(), records(name)]);
    if (user.value?.name !== name) return;
    const there = inParts.map(ofParts);
    const folders = [...entries.values()].filter((one) => one.folder).map(ofKept);
    const files = there
      .filter((one) => !folders.some((folder) => one.id.startsWith(folder.id)))
      .map((one) => ({ ...one, handles: entries.get(one.id)?.handles ?? [], steps: entries.get(one.id)?.steps }));
    const running = new Set(rows.value.filter((row) => isBusy(row) || !over.includes(row)).map(idOf));
    const waiting = [...entries.values()].filter((one) => one.file && !there.some(({ id }) => id === one.id));
    unfinished.value = [...folders, ...files, ...waiting.map(ofKept)].filter((one) => !running.has(one.id));
    for (const one of unfinished.value) {
      if (one.parts) one.arrived.value = await arrivedOf(one.parts);
      else if (!one.folder && await isStored(one)) await remove(one);
    }
  } catch {
    // no peer answers
  }
}

/** The user's records, by id. Those of earlier pages get an id with the user's name. @param {string} name */
async function records(name) {
  const entries = await kept(name);
  for (const one of [...entries.values()]) {
    const id = idOf(one);
    if (id === one.id || user.value?.name !== name) continue;
    if (!entries.has(id)) {
      entries.set(id, { ...one, id });
      await keep({ ...one, id });
    }
    entries.delete(one.id);
    await forget(one.id);
  }
  return entries;
}

/** @param {import("../link/kept.js").Kept} one @returns {Unfinished} */
const ofKept = (one) => ({ ...one, bytes: 0, modified: 0, ...one.file, arrived: signal(0) });

/** Whether a file has arrived after all: as the page closed, or from another browser. @param {Unfinished} one */
async function isStored({ bucket, prefix, name, bytes, modified }) {
  const page = await ask(at(bucket, "objects") + query({ prefix: prefix + name, limit: 1 })).catch(() => null);
  const first = page?.objects[0];
  return first?.key === prefix + name && isUnchanged({ size: bytes, lastModified: modified }, first);
}

/** @param {import("./begun.js").InParts} parts @returns {Unfinished} */
function ofParts(parts) {
  const { bucket, key, bytes, modified } = parts;
  const end = key.lastIndexOf("/") + 1;
  const place = { bucket, prefix: key.slice(0, end), name: key.slice(end), folder: false, loose: "" };
  return { ...place, id: idOf(place), parts, bytes, modified, files: 1, arrived: signal(0), handles: [] };
}

/** @param {{id: string}} one */
const without = ({ id }) => {
  unfinished.value = unfinished.value.filter((each) => each.id !== id);
};

/** Reads the files of an upload by its handles. If they cannot be read, throws, and the list offers to choose them instead.
 * @param {Unfinished} one */
const reread = (one) =>
  read(one.handles).catch((error) => {
    unfinished.value = unfinished.value.map((each) => (each === one ? { ...one, handles: [] } : each));
    throw error;
  });

/** The files that an upload has yet to send, and that are not among these; undefined if it has no steps.
 * @param {Unfinished} one @param {import("./pick.js").Picked[]} picked */
function lacking({ steps }, picked) {
  const paths = new Set(picked.map((one) => one.path));
  const files = steps?.filter((step) => waits(step) && isFile(step));
  return files?.map((step) => step.source).filter((path) => !paths.has(path));
}

/** @param {string[]} gone */
function tellGone(gone) {
  if (!gone.length) return;
  const what = gone.length > 1 ? `and ${counted(gone.length - 1, "more file")} are` : "is";
  toast(`“${gone[0]}” ${what} gone, and cannot be uploaded.`, { error: true });
}

/** Throws unless the user has chosen the folder, or all missing loose files, again: the rest would be forgotten.
 * @param {Unfinished} one @param {import("./pick.js").Picked[]} picked */
function checkChoice(one, picked) {
  const { name, loose, files } = one;
  const [folder = ""] = picked[0]?.path.split("/") ?? [];
  if (!loose && folder.normalize() !== name.normalize()) throw new Error(`That is “${folder}”. Choose “${name}”.`);
  if (loose && (lacking(one, picked)?.length ?? files - picked.length) > 0) {
    throw new Error(`Choose all ${counted(files, "file")}. Those that are stored are not sent again.`);
  }
}

/** Continues an upload. Throws an error with a sentence for the user if its files cannot be read, or another file was
 * chosen.
 * @param {Unfinished} one */
export async function resume(one) {
  const { picked, gone } = one.handles.length
    ? await reread(one)
    : { picked: await chosen(one.folder && !one.loose), gone: [] };
  const [first] = picked;
  if (!first) return tellGone(gone);
  if (one.folder) {
    if (!one.handles.length) checkChoice(one, picked);
    tellGone(lacking(one, picked) ?? gone);
    // Files that were chosen together with these loose ones may have been skipped, or have rows of their own.
    const sources = one.loose && one.steps && new Set(one.steps.map((step) => step.source));
    return follow(one, sources ? picked.filter(({ path }) => sources.has(path)) : picked);
  }
  const source = one.steps?.[0]?.source ?? one.name;
  const file = /** @type {File} */ (first.file);
  const same = file.size === one.bytes && file.lastModified === one.modified;
  if (!same && !one.handles.length && file.name !== source) {
    throw new Error(
      `That is “${file.name}”. Choose “${source}”, ${size(one.bytes)}, changed ${when(one.modified)}.`,
    );
  }
  const way = same ? "replace" : await another(one, file);
  if (!way) return;
  if (way === "both") return upload(one.bucket, one.prefix, [renamed(first, beside(one.name))]);
  if (!same) await remove(one);
  await follow(one, [{ ...first, path: one.name, source }]);
}

/** @param {Unfinished} earlier @param {import("./pick.js").Picked[]} picked */
function follow(earlier, picked) {
  without(earlier);
  return upload(earlier.bucket, earlier.prefix, picked, { earlier }).finally(reload); // the user may cancel
}

/** Asks what to do if the chosen file differs from the one that was begun. @param {Unfinished} one @param {File} file */
function another(one, file) {
  const told = (/** @type {number} */ bytes, /** @type {number} */ modified) =>
    `${size(bytes)}, changed ${when(modified)}`;
  return choose(
    `“${one.name}” is not the file that was begun`,
    h(
      "p",
      {},
      `That one has ${told(one.bytes, one.modified)}. This one has ${told(file.size, file.lastModified)}.`,
    ),
    {
      replace: "Upload this one instead, and forget the other",
      both: "Keep both; this one gets another name",
    },
    "both",
  );
}

/** Deletes an unfinished upload and the parts that have arrived. @param {Unfinished} one */
export async function remove(one) {
  await forget(one.id);
  if (one.parts) await abort(one.parts);
  without(one);
}
