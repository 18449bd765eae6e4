/** What this browser keeps across reloads: the records of unfinished uploads. `upload/plan.js` says what they guarantee.
 *
 * A record is written once. Its progress is appended as notes with the keys `[id, random]`, so that the writes grow only
 * with the number of files. Both are deleted together, after 30 days at the latest. */

import { random } from "../core/random.js";

/** @typedef {import("../upload/plan.js").Step} Step */
/** `handles`: of the file, the folder, or all the loose files that are uploaded; empty if the browser gave none. `loose`: see
 * `Row` in `upload/queue.js`. `files`: how many files the upload has. `file`: of a single file. Earlier pages kept no `steps`.
 * @typedef {{id: string, user: string, name: string, bucket: string, prefix: string, folder: boolean, loose: string, files: number, file?: {bytes: number, modified: number}, steps?: Step[], at: number, handles: any[]}} Kept */

const STORE = "uploads";
const DAYS = 30;

/** @type {Promise<IDBDatabase | null> | null} */
let opened = null;

/** null if the browser stores nothing, as in private windows. @returns {Promise<IDBDatabase | null>} */
function open() {
  opened ??= new Promise((done) => {
    const request = indexedDB.open("atoll", 1);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE, { keyPath: "id" });
    request.onsuccess = () => done(request.result);
    request.onerror = () => done(null);
  });
  return opened;
}

/** Runs a transaction, and resolves to the result of the request that `act` returns; undefined if it fails.
 * @param {IDBTransactionMode} mode @param {(store: IDBObjectStore) => IDBRequest} act @returns {Promise<any>} */
async function use(mode, act) {
  const database = await open().catch(() => null);
  if (!database) return undefined;
  return new Promise((done) => {
    try {
      const transaction = database.transaction(STORE, mode);
      const request = act(transaction.objectStore(STORE));
      transaction.oncomplete = () => done(request.result);
      transaction.onabort = () => done(undefined);
    } catch {
      done(undefined); // the browser cannot store this handle
    }
  });
}

/** @param {IDBObjectStore} store @param {string} id */
function erase(store, id) {
  store.delete(IDBKeyRange.bound([id], [id, []]));
  return store.delete(id);
}

/** Keeps a record in place of an earlier one and its notes. @param {Omit<Kept, "at">} what */
export const keep = (what) =>
  use("readwrite", (store) => {
    erase(store, what.id);
    // Browsers store one text much faster than thousands of objects.
    return store.put({ ...what, steps: what.steps && JSON.stringify(what.steps), at: Date.now() });
  });

/** @param {string} id */
export const forget = (id) => use("readwrite", (store) => erase(store, id));

/** Names a file in a note. Another tab may send another file to the same path. @param {Step} step */
export const stampOf = ({ bytes, modified, path }) => `${bytes} ${modified} ${path}`;

/** Notes that these files of a record are stored. @param {string} id @param {Step[]} steps */
export const noteStored = (id, steps) =>
  use("readwrite", (store) => store.put({ id: [id, random(8)], at: Date.now(), stored: steps.map(stampOf) }));

/** The steps of a record, with what its notes say. @param {Step[]} steps @param {string[]} stamps @returns {Step[]} */
export function withNotes(steps, stamps) {
  const stored = new Set(stamps);
  return steps.map((step) => (stored.has(stampOf(step)) ? { ...step, state: "stored" } : step));
}

/** An entry in the present format. Earlier pages kept a single `handle`. For loose files that is the first file's, so
 * such an entry gets no handles, and the user chooses its files again.
 * @param {any} entry @returns {Kept} */
function upgraded({ handle, ...entry }) {
  if (entry.handles) return entry;
  const loose = entry.folder && handle.kind === "file";
  return { ...entry, loose: loose ? entry.id : "", handles: loose ? [] : [handle] };
}

/** The entries of a user, by id. Deletes those older than 30 days, as drives made by the page do with parts of uploads.
 * @param {string} user @returns {Promise<Map<string, Kept>>} */
export async function kept(user) {
  /** @type {any[]} */
  const all = (await use("readonly", (store) => store.getAll())) ?? [];
  const oldest = Date.now() - DAYS * 86_400_000;
  for (const one of all) if (one.at < oldest) forget(one.id);
  const notes = Map.groupBy(all.filter((one) => one.stored), (note) => note.id[0]);
  const own = all.filter((one) => one.user === user && one.at >= oldest);
  for (const one of own) {
    one.steps &&= withNotes(JSON.parse(one.steps), notes.get(one.id)?.flatMap((note) => note.stored) ?? []);
  }
  return new Map(own.map((one) => [one.id, upgraded(one)]));
}
