/** Moves, copies, deletes and restores many objects. A folder stands for all objects in it, and each is handled by
 * itself. So an operation can stop half way; repeating it does the rest. */

import { counted } from "../../core/format.js";
import { random } from "../../core/random.js";
import { ask, at, Problem, query, request } from "../../link/api.js";
import { sentence } from "../../link/words.js";
import { everything, sharedFolders } from "../listing/listing.js";
import { spellings } from "../../upload/names.js";
import { folderAround } from "../listing/names.js";

/** `folder`: stands for every object whose key begins with `key`. @typedef {{key: string, folder: boolean}} Item */
/** @typedef {Item & {to: string, replace?: boolean}} Step */
/** `from`: the key of its step. @typedef {Omit<Step, "folder"> & {modified?: string, from?: string}} Source */
/** Reports how many are done, and of how many (0 if unknown). `carry` adds the object's key.
 * @typedef {(done: number, total: number, key?: string) => void} Tell */
/** A delete marker, which hides an object. @typedef {{key: string, version: string}} Marker */

const AT_ONCE = 6;
const KEYS_MOST = 1000;
const MAX_KEY_BYTES = 1024;
const MARKERS_MOST = 50_000;

/** Runs `work` on all items, six at a time. After an error no further item begins, and it is thrown when those that
 * have begun have ended.
 * @template T @param {T[]} items @param {(item: T) => Promise<unknown>} work */
export async function each(items, work) {
  const left = [...items];
  const lane = async () => {
    for (let item = left.shift(); item !== undefined; item = left.shift()) {
      await work(item).catch((error) => {
        left.length = 0;
        throw error;
      });
    }
  };
  const ends = await Promise.allSettled(Array.from({ length: AT_ONCE }, lane));
  for (const end of ends) if (end.status === "rejected") throw end.reason;
}

/** The object with this key or, if it ends with a slash, the first one in the folder; undefined if there is none.
 * @param {string} bucket @param {string} key */
async function listed(bucket, key) {
  const [first] = (await ask(at(bucket, "objects") + query({ prefix: key, limit: 1 }))).objects;
  return key.endsWith("/") || first?.key === key ? first : undefined;
}

/** Whether the file, or one in the folder, exists and has come there at `since` or later.
 * @param {string} bucket @param {string} key @param {number} since @param {AbortSignal} ended */
async function present(bucket, key, since, ended) {
  const recent = (/** @type {{modified: string}} */ { modified }) => Date.parse(modified) >= since;
  const first = await listed(bucket, key);
  if (!first || recent(first)) return Boolean(first);
  for await (const page of key.endsWith("/") ? everything(bucket, key, ended) : []) if (page.some(recent)) return true;
  return false;
}

/** Those of these files and folders that are not `present`. `assumed`: whether one is that the user may not list.
 * @param {string} bucket @param {string[]} keys @param {AbortSignal} ended */
export async function absent(bucket, keys, ended, { since = 0, assumed = true } = {}) {
  const missing = new Set();
  await each(keys.filter(Boolean), async (key) => { // "" is the drive
    ended.throwIfAborted();
    const work = present(bucket, key, since, ended);
    if (!(await work.catch((error) => error.status === 403 ? assumed : Promise.reject(error)))) missing.add(key);
  });
  return keys.filter((key) => missing.has(key));
}

/** The error for absent files and folders. @param {string} bucket @param {string[]} keys @param {string} [outcome] */
export function vanished(bucket, [key = "", ...others], outcome = "") {
  const name = `“${key.slice(folderAround(key).length).replace(/\/$/, "")}”`;
  const shared = key.endsWith("/") && sharedFolders.of(bucket).some((folder) => folder.startsWith(key));
  if (shared && !others.length) return new Error(`The shared folder ${name} has no files. ${outcome}`);
  const [what, it] = others.length
    ? [`${name} and ${counted(others.length, "other item")} are`, "They"]
    : [`${name} is`, "It"];
  return new Error(`${what} no longer there. ${it} may have been renamed, moved or deleted. ${outcome}`);
}

/** The key of the file or folder that has this name, in any of its spellings; "" if the name is free.
 * @param {string} bucket @param {string} key */
export async function takenAs(bucket, key) {
  const around = folderAround(key);
  for (const name of spellings(key.slice(around.length))) if (await listed(bucket, around + name)) return around + name;
  return "";
}

/** Whether a file has the name of this folder, or a folder that of this file. A bucket can hold both, but a zip file or a
 * disk cannot. @param {string} bucket @param {string} key */
export const takenByOtherKind = async (bucket, key) =>
  Boolean(await takenAs(bucket, key.endsWith("/") ? key.slice(0, -1) : `${key}/`));

/** Whether neither a file nor a folder has this name. @param {string} bucket @param {string} key */
export const isFree = async (bucket, key) => !(await takenAs(bucket, key)) && !(await takenByOtherKind(bucket, key));

/** The objects that the steps stand for, in pages, each with its new key. Single files lack `modified` and `from`.
 * @param {string} bucket @param {Step[]} steps @param {AbortSignal} ended
 * @returns {AsyncGenerator<Source[]>} */
export async function* sources(bucket, steps, ended) {
  yield steps.filter((one) => !one.folder);
  for (const { key: from, to, replace } of steps.filter((one) => one.folder)) {
    for await (const page of everything(bucket, from, ended)) {
      yield page.map(({ key, modified }) => ({ key, to: to + key.slice(from.length), replace, modified, from }));
    }
  }
}

/** Throws if a new name is too long. @param {string} bucket @param {Step[]} steps @param {AbortSignal} ended */
async function checkNames(bucket, steps, ended) {
  const bytes = (/** @type {string} */ key) => new TextEncoder().encode(key).length;
  for await (const page of sources(bucket, steps.filter(({ key, to }) => bytes(to) > bytes(key)), ended)) {
    const name = page.find(({ to }) => bytes(to) > MAX_KEY_BYTES)?.key.slice(-60);
    if (name) throw new Error(`The new name of “${name}” is too long: with its folders it can have 1,024 bytes.`);
  }
}

/** Throws unless each object at the new names has an equal original, so that undoing a copy loses nothing.
 * @param {string} bucket @param {string} to_bucket @param {Step[]} steps @param {AbortSignal} ended */
export async function checkOriginals(bucket, to_bucket, steps, ended) {
  for await (const page of sources(to_bucket, steps.map((one) => ({ ...one, key: one.to, to: one.key })), ended)) {
    await each(page.filter(({ key }) => !key.endsWith("/")), async ({ key, to }) => {
      ended.throwIfAborted();
      const [copy, original] = await Promise.all([listed(to_bucket, key), listed(bucket, to)]);
      if (copy && copy.etag !== original?.etag) {
        throw new Error(`Nothing was undone: “${key}” may be the only copy now. Delete it yourself if you are sure.`);
      }
    });
  }
}

/** Moves or copies files and folders one object at a time. Throws if a name is taken and must not be replaced. Repeating
 * it after an error does the rest. Returns the objects that are still under their old name, because they were stored
 * meanwhile or after `until`; none that was stored after `until` is replaced either. `skipped` has the steps of which
 * this call has found nothing.
 * @param {string} bucket @param {string} to_bucket @param {Step[]} steps @param {"move" | "copy"} way @param {Tell} tell @param {AbortSignal} ended */
export async function carry(bucket, to_bucket, steps, way, tell, ended, until = Infinity) {
  const total = steps.some((one) => one.folder) ? 0 : steps.length;
  const stayed = { count: 0, first: "" };
  const carried = new Set();
  let [done, moved] = [0, 0];
  const newer = async (/** @type {string} */ where, /** @type {string} */ key, modified = "") =>
    until < Infinity && Date.parse(modified || (await listed(where, key))?.modified) > until;
  /** Whether the object has left. @param {Source} step */
  const one = async ({ key, to, replace, modified, from = key }) => {
    if (await newer(bucket, key, modified)) return false;
    const replaces = replace && !(await newer(to_bucket, to));
    const headers = /** @type {Record<string, string>} */ (replaces ? {} : { "if-none-match": "*" });
    const json = { key, to_bucket, to_key: to, rename: way === "move" || undefined };
    try {
      const { removed } = await ask(at(bucket, way), { method: "POST", json, headers });
      carried.add(from);
      moved += 1;
      return removed !== false;
    } catch (error) {
      if (error instanceof Problem && error.status === 412) throw new Error(`“${to}” exists already.`);
      if (!(error instanceof Problem && error.code === "NoSuchKey")) throw error;
      if (way === "copy") throw vanished(bucket, [key], "Copying has stopped.");
      return true; // an earlier try may have moved it
    }
  };
  await checkNames(bucket, steps, ended);
  for await (const page of sources(bucket, steps, ended)) {
    await each(page, async (step) => {
      ended.throwIfAborted();
      if (!(await one(step))) [stayed.count, stayed.first] = [stayed.count + 1, stayed.first || step.key];
      tell(done += 1, total, step.key);
    });
  }
  return { ...stayed, moved, skipped: steps.filter(({ key }) => !carried.has(key)) };
}

/** Copies files and folders. Throws if one of them has vanished.
 * @param {string} bucket @param {string} to_bucket @param {Step[]} steps @param {Tell} tell @param {AbortSignal} ended */
export async function copyAll(bucket, to_bucket, steps, tell, ended) {
  const keys = (await carry(bucket, to_bucket, steps, "copy", tell, ended)).skipped.map(({ key }) => key);
  if (keys.length) throw vanished(bucket, keys, keys.length < steps.length ? "The rest is copied." : "");
}

/** Deletes objects, or versions of them, in one request. Returns what became of each. Throws the first error; others may
 * be deleted then. @param {string} bucket @param {{key: string, version?: string}[]} objects @param {string} [batch] A label for the markers. @returns {Promise<any[]>} */
async function deleteTogether(bucket, objects, batch) {
  const { results } = await ask(at(bucket, "delete"), { method: "POST", json: { objects, batch } });
  const wrong = results.find((/** @type {any} */ one) => one.error);
  if (wrong) throw new Error(sentence(wrong.error.message, wrong.error.code));
  return results;
}

/** Deletes files and folders. If the drive keeps old versions, the returned markers can restore them; null if there are
 * too many to remember. `missing` has the keys of the items that were gone, perhaps by a try whose answer was lost.
 * `sent` counts the files whose deletion was requested, without the markers of folders.
 * @param {string} bucket @param {Item[]} items @param {Tell} tell @param {AbortSignal} ended */
export async function removeAll(bucket, items, tell, ended) {
  /** @type {Marker[]} */
  const markers = [];
  const files = items.filter((one) => !one.folder);
  const total = files.length === items.length ? files.length : 0;
  let [done, sent] = [0, 0];
  const missing = new Set(items.map(({ key }) => key));
  const some = async (/** @type {{key: string}[]} */ objects, batch = "", folder = "") => {
    ended.throwIfAborted();
    for (const one of await deleteTogether(bucket, objects, batch || undefined)) {
      if (one.existed) missing.delete(folder || one.key);
      if (one.marker && markers.length <= MARKERS_MOST) markers.push({ key: one.key, version: one.version });
    }
    done += objects.length;
    sent += objects.filter(({ key }) => !key.endsWith("/")).length;
    tell(done, total);
  };
  for (let start = 0; start < files.length; start += KEYS_MOST) {
    await some(files.slice(start, start + KEYS_MOST).map(({ key }) => ({ key })));
  }
  for (const { key } of items.filter((one) => one.folder)) {
    const batch = `${key.split("/").length - 1}.${random(4)}`; // by this, Deleted shows it as one entry
    for await (const page of everything(bucket, key, ended)) {
      if (page.length) await some(page.map(({ key }) => ({ key })), batch, key);
    }
  }
  return { markers: markers.length > MARKERS_MOST ? null : markers, missing: [...missing], sent };
}

/** Undoes `removeAll`. Returns the keys that have not come back: their names were taken, or their versions are gone.
 * @param {string} bucket @param {Item[]} items @param {Marker[]} markers @param {Tell} tell @param {AbortSignal} ended */
export async function restoreAll(bucket, items, markers, tell, ended) {
  const files = items.filter((one) => !one.folder).map(({ key }) => key);
  const vacant = async (/** @type {{assumed: boolean}} */ unlisted) => {
    const keys = new Set(await absent(bucket, files, ended, unlisted));
    for (const { key: folder } of items.filter((one) => one.folder)) {
      for (const { key } of markers) if (key.startsWith(folder)) keys.add(key);
      for await (const page of everything(bucket, folder, ended)) for (const { key } of page) keys.delete(key);
    }
    return keys;
  };
  const before = await vacant({ assumed: false });
  for (let start = 0; start < markers.length; start += KEYS_MOST) {
    const results = await deleteTogether(bucket, markers.slice(start, start + KEYS_MOST));
    tell(start + results.length, markers.length);
  }
  const after = await vacant({ assumed: true });
  return markers.map(({ key }) => key).filter((key) => !before.has(key) || after.has(key));
}

/** Deletes everything in a drive, including old versions and unfinished uploads, then the drive. If it stops half way,
 * calling it again does the rest. @param {string} bucket @param {Tell} tell @param {AbortSignal} ended */
export async function removeDrive(bucket, tell, ended) {
  for (let done = 0;;) {
    const { versions } = await ask(at(bucket, "versions") + query({ limit: KEYS_MOST }), { signal: ended });
    if (!versions.length) break;
    await deleteTogether(bucket, versions.map((/** @type {any} */ { key, version }) => ({ key, version })));
    done += versions.length;
    tell(done, 0);
  }
  /** Where the next page begins. @type {Record<string, string> | null} */
  let next = {};
  while (next) {
    const page = await ask(at(bucket, "uploads") + query(next), { signal: ended });
    await each(
      /** @type {{key: string, upload: string}[]} */ (page.uploads),
      ({ key, upload }) => request(at(bucket, "uploads", key) + query({ upload }), { method: "DELETE" }),
    );
    next = page.next;
  }
  await request(at(bucket), { method: "DELETE" });
}
