/** Unfinished uploads from an earlier page or another browser. If this browser has kept handles, one click continues
 * them; otherwise the user chooses the files again. */

import { h } from "../core/dom.js";
import { effect, signal, untracked } from "../core/signal.js";
import { counted, size, when } from "../core/format.js";
import { beside, choose } from "../drive/move-copy-delete/clash.js";
import { ask, at, query, request, user } from "../link/api.js";
import { forget, kept } from "../link/kept.js";
import { toast } from "../ui/toast.js";
import { isUnchanged } from "./names.js";
import { again as read, chosen, renamed } from "./pick.js";
import { arrived, ended, idOf, isBusy, rows } from "./queue.js";
import { upload } from "./start.js";

/** `upload`: the id of a file's upload in parts, "" if there is none, as for a folder. `handles`: empty if the
 * files have to be chosen again.
 * @typedef {{id: string, name: string, folder: boolean, loose: string, bucket: string, prefix: string, replace: boolean, upload: string, bytes: number, modified: number, files: number, arrived: import("../core/signal.js").Signal<number>, handles: any[]}} Unfinished */

const LATER_MS = 1_500;
const MAX_BEGUN = 20;
const MARK = /^(\d+)-(\d+)-\d+$/;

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
    const [there, entries] = await Promise.all([begun(), kept(name)]);
    const folders = [...entries.values()].filter((one) => one.folder).map(ofKept);
    const files = there
      .filter((one) => !folders.some((folder) => one.id.startsWith(folder.id)))
      .map((one) => ({ ...one, handles: entries.get(one.id)?.handles ?? [] }));
    const running = new Set(rows.value.filter((row) => isBusy(row) || !over.includes(row)).map(idOf));
    const waiting = [...entries.values()].filter((one) => one.file && !there.some(({ id }) => id === one.id));
    unfinished.value = [...folders, ...files, ...waiting.map(ofKept)].filter((one) => !running.has(one.id));
    for (const one of unfinished.value) {
      if (one.upload) await count(one);
      else if (!one.folder && await isStored(one)) await remove(one);
    }
  } catch {
    // no peer answers
  }
}

/** @param {import("../link/kept.js").Kept} one @returns {Unfinished} */
const ofKept = (one) => ({ ...one, upload: "", bytes: 0, modified: 0, ...one.file, arrived: signal(0) });

/** Whether a file has arrived after all: as the page closed, or from another browser. @param {Unfinished} one */
async function isStored({ bucket, prefix, name, bytes, modified }) {
  const page = await ask(at(bucket, "objects") + query({ prefix: prefix + name, limit: 1 })).catch(() => null);
  const first = page?.objects[0];
  return first?.key === prefix + name && isUnchanged({ size: bytes, lastModified: modified }, first);
}

/** Unfinished uploads in parts that the console has begun, in this browser or another.
 * @returns {Promise<Unfinished[]>} */
async function begun() {
  const found = [];
  /** @type {Record<string, string> | null} */
  let next = {};
  while (next && found.length < MAX_BEGUN) {
    const page = await ask(`/v1/uploads${query(next)}`);
    for (const { bucket, key, upload, metadata } of page.uploads) {
      const [, bytes, modified] = MARK.exec(metadata["console-file"] ?? "") ?? [];
      if (!bytes) continue; // begun by another program
      const end = key.lastIndexOf("/") + 1;
      const place = { bucket, prefix: key.slice(0, end), name: key.slice(end), folder: false, loose: "" };
      found.push({
        ...place,
        id: idOf(place),
        upload,
        replace: metadata["console-replace"] === "yes",
        bytes: Number(bytes),
        modified: Number(modified),
        files: 1,
        arrived: signal(0),
        handles: [],
      });
    }
    next = page.next;
  }
  return found;
}

/** @param {Unfinished} one */
const path = (one) => at(one.bucket, "uploads", one.prefix + one.name);

/** Learns how many bytes have arrived. @param {Unfinished} one */
async function count(one) {
  let after = 0;
  let bytes = 0;
  do {
    const page = await ask(path(one) + query({ upload: one.upload, after }));
    for (const part of page.parts) bytes += part.size;
    after = page.next ?? 0;
  } while (after);
  one.arrived.value = bytes;
  arrived.set(one.id, bytes);
}

/** @param {{id: string}} one */
const without = ({ id }) => {
  unfinished.value = unfinished.value.filter((each) => each.id !== id);
};

/** Reads the files of an upload by its handles, and tells the user which are gone. If they cannot be read, throws, and
 * the list offers to choose them instead.
 * @param {Unfinished} one */
async function reread(one) {
  const { picked, gone } = await read(one.handles).catch((error) => {
    unfinished.value = unfinished.value.map((each) => (each === one ? { ...one, handles: [] } : each));
    throw error;
  });
  if (gone.length) {
    const what = gone.length > 1 ? `and ${counted(gone.length - 1, "more file")} are` : "is";
    toast(`“${gone[0]}” ${what} gone, and cannot be uploaded.`, { error: true });
  }
  return picked;
}

/** Throws unless the user has chosen the whole folder, or all loose files, again: the rest would be forgotten.
 * @param {Unfinished} one @param {import("./pick.js").Picked[]} picked */
function checkChoice({ name, loose, files }, picked) {
  const [folder = ""] = picked[0]?.path.split("/") ?? [];
  if (!loose && folder.normalize() !== name.normalize()) throw new Error(`That is “${folder}”. Choose “${name}”.`);
  if (loose && picked.length < files) {
    throw new Error(`Choose all ${counted(files, "file")}. Those that are stored are not sent again.`);
  }
}

/** Continues an upload. Throws an error with a sentence for the user if its files cannot be read, or another file was
 * chosen.
 * @param {Unfinished} one */
export async function resume(one) {
  const picked = one.handles.length ? await reread(one) : await chosen(one.folder && !one.loose);
  const [first] = picked;
  if (!first) return;
  if (one.folder) {
    if (!one.handles.length) checkChoice(one, picked);
    without(one);
    const how = { resumed: true, replace: one.replace, follows: one.id, whole: one.files };
    return upload(one.bucket, one.prefix, picked, how).finally(reload); // the user may cancel
  }
  const file = /** @type {File} */ (first.file);
  const same = file.size === one.bytes && file.lastModified === one.modified;
  if (!same && !one.handles.length && file.name !== one.name) {
    throw new Error(
      `That is “${file.name}”. Choose “${one.name}”, ${size(one.bytes)}, changed ${when(one.modified)}.`,
    );
  }
  const way = same ? "replace" : await another(one, file);
  if (!way) return;
  if (way === "both") return upload(one.bucket, one.prefix, [renamed(first, beside(one.name))]);
  if (!same) await remove(one);
  without(one);
  await upload(one.bucket, one.prefix, [renamed(first, one.name)], { replace: one.replace, follows: one.id }).finally(
    reload,
  );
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
  arrived.delete(one.id);
  if (one.upload) await request(path(one) + query({ upload: one.upload }), { method: "DELETE" });
  without(one);
}
