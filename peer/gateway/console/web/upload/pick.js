/** Files and folders from drops, dialogs and the clipboard, each with its path below where it was dropped. */

import { signal } from "../core/signal.js";

/** `file` is null for an empty folder, whose path ends with a slash. With `handle`, if the browser gives one, the dropped
 * file or folder can be read again after a reload. `source`: the path that the file had when it was chosen, if it is
 * stored under another.
 * @typedef {{path: string, file: File | null, handle?: any, source?: string}} Picked */

const READ_AT_ONCE = 100;

/** How many names have been read while a folder is being read; 0 otherwise. */
export const namesRead = signal(0);
/** Stops what precedes uploads: reading names, and comparing them with what is stored. Replace it after use. */
export const preparation = { stop: new AbortController() };

/** All entries of a folder. Browsers return at most 100 per call.
 * @param {FileSystemDirectoryEntry} folder @returns {Promise<FileSystemEntry[]>} */
async function inside(folder) {
  const reader = folder.createReader();
  const found = [];
  for (;;) {
    const some = await new Promise((/** @type {(entries: FileSystemEntry[]) => void} */ done, failed) =>
      reader.readEntries(done, failed)
    );
    if (!some.length) return found;
    found.push(...some);
  }
}

/** @param {FileSystemEntry} entry @param {string} path @returns {Promise<Picked>} */
const fileOf = (entry, path) =>
  new Promise((done, failed) =>
    /** @type {FileSystemFileEntry} */ (entry).file((file) => done({ path: path + entry.name, file }), failed)
  );

/** Adds all files below these entries to `found`. Empty folders are added, too.
 * @param {FileSystemEntry[]} entries @param {string} path @param {Picked[]} found @param {AbortSignal} stop */
async function walk(entries, path, found, stop) {
  const files = entries.filter((one) => one.isFile);
  for (let at = 0; at < files.length; at += READ_AT_ONCE) {
    const some = files.slice(at, at + READ_AT_ONCE);
    found.push(...await Promise.all(some.map((one) => fileOf(one, path))));
    stop.throwIfAborted();
    namesRead.value = found.length;
  }
  for (const one of entries) {
    if (one.isFile) continue;
    const within = await inside(/** @type {FileSystemDirectoryEntry} */ (one));
    const below = `${path}${one.name}/`;
    if (within.length) await walk(within, below, found, stop);
    else found.push({ path: below, file: null });
  }
}

/** The files that were dropped or pasted. Entries and handles must be taken at once: the browser forgets them when the
 * event ends.
 * @param {DataTransfer} data @returns {Promise<Picked[]>} */
export async function droppedFiles(data) {
  const items = [...data.items].filter((item) => item.kind === "file");
  const entries = items.map((item) => item.webkitGetAsEntry?.() ?? null);
  // Over plain HTTP the function exists, but calling it crashes Chromium's tab.
  const handles = isSecureContext
    ? items.map((item) => /** @type {any} */ (item).getAsFileSystemHandle?.().catch(() => null))
    : [];
  const plain = [...data.files].map((file) => ({ path: named(file), file }));
  const whole = entries.filter((entry) => entry !== null);
  if (!whole.length) return plain;
  /** @type {Picked[]} */
  const found = [];
  try {
    await walk(whole, "", found, preparation.stop.signal);
  } finally {
    namesRead.value = 0;
  }
  for (const handle of await Promise.all(handles)) if (handle) mark(found, handle);
  return found;
}

/** Gives a dropped file, or all files of a dropped folder, their handle. @param {Picked[]} found @param {any} handle */
function mark(found, handle) {
  const below = `${handle.name}/`;
  for (const one of found) {
    if (handle.kind === "file" ? one.path === handle.name : one.path.startsWith(below)) one.handle = handle;
  }
}

/** The same file, to be stored under another path. @param {Picked} one @param {string} path @returns {Picked} */
export const renamed = (one, path) => ({ ...one, path, source: one.source ?? one.path });

/** The handles with which all these files can be read again, each once; empty if one of the files has none.
 * @param {Picked[]} picked @returns {any[]} */
export const handlesOf = (picked) =>
  picked.every((one) => one.handle) ? [...new Set(picked.map((one) => one.handle))] : [];

/** Reads the files and folders of these handles again. `gone` has the names of those that no longer exist. Throws if
 * the user or the browser does not allow one of them to be read.
 * @param {any[]} handles @returns {Promise<{picked: Picked[], gone: string[]}>} */
export async function again(handles) {
  /** @type {Picked[]} */
  const picked = [];
  const gone = [];
  const stop = preparation.stop.signal;
  const read = async (/** @type {any} */ one, /** @type {string} */ path, /** @type {any} */ handle) => {
    if (one.kind === "file") picked.push({ path: path + one.name, file: await one.getFile(), handle });
    else {
      const before = picked.length;
      for await (const each of one.values()) await read(each, `${path}${one.name}/`, handle);
      if (picked.length === before) picked.push({ path: `${path}${one.name}/`, file: null, handle });
    }
    stop.throwIfAborted();
    namesRead.value = picked.length;
  };
  try {
    for (const handle of handles) {
      // A browser that would have to ask the user, but has seen no click just before, refuses with an error.
      const allowed = await handle.requestPermission?.({ mode: "read" }).catch(() => "denied");
      if (allowed && allowed !== "granted") {
        throw new Error(`The browser may not read “${handle.name}”. Choose it again.`);
      }
      const before = picked.length;
      try {
        await read(handle, "", handle);
      } catch (error) {
        if (!(error instanceof DOMException && error.name === "NotFoundError") || picked.length > before) throw error;
        gone.push(handle.name);
      }
    }
  } finally {
    namesRead.value = 0;
  }
  return { picked, gone };
}

/** The name of a pasted file. Browsers call all pictures from the clipboard image.png, so these are named by their time.
 * @param {File} file */
function named(file) {
  if (file.name !== "image.png" || Date.now() - file.lastModified > 5_000) return file.name;
  const now = new Date(file.lastModified);
  const local = new Date(now.getTime() - now.getTimezoneOffset() * 60_000).toISOString();
  return `Pasted ${local.slice(0, 10)} ${local.slice(11, 19).replaceAll(":", ".")}.png`;
}

/** Asks the user for files, or for a folder. Empty if the user cancels.
 * @param {boolean} folder @returns {Promise<Picked[]>} */
export async function chosen(folder) {
  const open = /** @type {any} */ (window).showOpenFilePicker;
  if (open && !folder) {
    try {
      const handles = await open({ multiple: true });
      return await Promise.all(
        handles.map(async (/** @type {any} */ handle) => ({ path: handle.name, file: await handle.getFile(), handle })),
      );
    } catch (error) {
      if (error instanceof DOMException && error.name === "AbortError") return [];
      // the browser has the function, but forbids it: use an input element
    }
  }
  const input = document.createElement("input");
  input.type = "file";
  input.multiple = true;
  input.webkitdirectory = folder;
  input.hidden = true;
  document.body.append(input);
  return new Promise((done) => {
    const end = () => {
      input.remove();
      done([...(input.files ?? [])].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
    };
    input.addEventListener("change", end);
    input.addEventListener("cancel", end);
    input.click();
  });
}

/** @param {{path: string}} one */
export const isFile = (one) => !one.path.endsWith("/");
/** @param {import("./plan.js").Step} one */
export const waits = (one) => one.state === "waits";
