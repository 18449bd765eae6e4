/** What this browser keeps across reloads: the uploads that are not finished. */

/** `handles`: of the file, the folder, or all the loose files that are uploaded; empty if the browser gave none. `loose`: see
 * `Row` in `upload/queue.js`. `files`: how many files the upload has. `file`: of a single file; earlier pages kept none.
 * @typedef {{id: string, user: string, name: string, bucket: string, prefix: string, replace: boolean, folder: boolean, loose: string, files: number, file?: {bytes: number, modified: number}, at: number, handles: any[]}} Kept */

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

/** Runs one request on the browser's database; undefined if it fails.
 * @param {IDBTransactionMode} mode @param {(store: IDBObjectStore) => IDBRequest} act @returns {Promise<any>} */
async function use(mode, act) {
  const database = await open().catch(() => null);
  if (!database) return undefined;
  return new Promise((done) => {
    try {
      const request = act(database.transaction(STORE, mode).objectStore(STORE));
      request.onsuccess = () => done(request.result);
      request.onerror = () => done(undefined);
    } catch {
      done(undefined); // the browser cannot store this handle
    }
  });
}

/** @param {Omit<Kept, "at">} what */
export const keep = (what) => use("readwrite", (store) => store.put({ ...what, at: Date.now() }));

/** @param {string} id */
export const forget = (id) => use("readwrite", (store) => store.delete(id));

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
  /** @type {Kept[]} */
  const all = (await use("readonly", (store) => store.getAll())) ?? [];
  const oldest = Date.now() - DAYS * 86_400_000;
  for (const one of all) if (one.at < oldest) forget(one.id);
  return new Map(all.filter((one) => one.user === user && one.at >= oldest).map((one) => [one.id, upgraded(one)]));
}
