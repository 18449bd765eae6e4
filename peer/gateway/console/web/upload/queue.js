/** The list of uploads. A row is a file, a folder, or several small files. The worker sends them; this module knows the
 * state of each row, and keeps it while the user opens other folders. */

import { typeOf } from "../drive/listing/kinds.js";
import { isForeign } from "../drive/drives/received.js";
import { random } from "../core/random.js";
import { effect, signal, untracked } from "../core/signal.js";
import { credentials, renewPass, uploading, user } from "../link/api.js";
import { forget, keep, noteStored } from "../link/kept.js";
import { writes } from "../link/writes.js";
import { handlesOf, isFile, waits } from "./pick.js";
import { LARGE } from "./sizes.js";

/** @typedef {import("./plan.js").Planned} Planned */
/** @template T @typedef {import("../core/signal.js").Signal<T>} Signal */
/** `ended`: nothing more is sent, though some files may not be stored.
 * @typedef {"runs" | "paused" | "ended" | "stopped"} State */
/**
 * @typedef {object} Row
 * @property {number} id
 * @property {string} name
 * @property {boolean} folder Whether the row is shown as a folder: it is one, or several loose files.
 * @property {string} loose For several loose files a random id, because their row's name is only their number; else "".
 * @property {string} bucket
 * @property {string} prefix
 * @property {Planned[]} plan
 * @property {Map<string, Planned>} files Those that are not stored yet, by path.
 * @property {number} total Its files, with those stored before an interruption. Empty folders are sent, too, but never counted.
 * @property {number} bytes Of the files that waited when the row began.
 * @property {Signal<State>} state
 * @property {Signal<number>} sent Bytes.
 * @property {Signal<number>} stored Files.
 * @property {Signal<string[]>} taken Paths of files whose names exist by now.
 * @property {Signal<{path: string, why: string, changed: boolean}[]>} failed `changed`: the file has changed since it was chosen.
 * @property {Signal<string>} why Why the rest cannot be stored.
 * @property {boolean} [full] Whether a quota is the reason.
 * @property {Signal<string>} note
 */

const RENEWED_MS = 240_000;
const RATE_OVER_MS = 8_000;
const AT_ONCE = 2_000;
const ALONE_MOST = 5;

export const rows = signal(/** @type {Row[]} */ ([]));
/** A sentence if uploads had to go on at another peer; "" if not. */
export const moved = signal("");
/** Why no peer can store anything at present; "" if one can. */
export const stalled = signal("");
/** How many chosen files are being compared with what is stored. */
export const checking = signal(0);
/** Bytes per second, over the last 8 seconds. */
export const rate = signal(0);
/** Called for each file that is stored. @type {Set<(bucket: string, key: string, file: File | null) => void>} */
export const stored = new Set();

/** Called when a row has ended. @type {Set<(row: Row) => void>} */
export const ended = new Set();

let next = 1;
/** @type {Worker | null} */
let worker = null;
/** The user to whom these uploads belong. */
let owner = "";
/** @type {[number, number][]} */
let measured = [];

/** Whether a row is being sent or paused. @param {Row} row */
export const isBusy = (row) => row.state.value === "runs" || row.state.value === "paused";
const busy = () => untracked(() => rows.value.some(isBusy));

// --- the worker

const SCRIPT = new URL("./worker.js", import.meta.url);
/** Allows only the address of the worker's script. The page's security policy permits one such policy. @type {any} */
const policy = /** @type {any} */ (window).trustedTypes?.createPolicy("atoll", { createScriptURL: () => SCRIPT.href });

/** Returns the upload worker, and starts it if necessary. The page calls this when it is idle, so that uploads do not
 * depend on the peer that served the page. */
export function uploadWorker() {
  if (worker) return worker;
  worker = new Worker(policy?.createScriptURL("") ?? SCRIPT, { type: "module" });
  worker.onmessage = ({ data }) => hear(data);
  worker.onerror = () => {
    worker?.terminate();
    worker = null;
    for (const row of rows.value.filter(isBusy)) {
      end(row, "The page could not load its upload program. Reload the page, and try again.");
    }
  };
  return worker;
}

/** Gives the worker a new pass, if the session still lasts. */
async function renew() {
  await renewPass().catch(() => {}); // no peer answers: the worker waits, too
  if (user.value) worker?.postMessage(credentials());
}
setInterval(() => {
  if (busy()) renew();
}, RENEWED_MS);

effect(() => {
  const name = user.value?.name;
  if (!name) return;
  if (name === owner) worker?.postMessage(credentials()); // signed in again: uploads go on
  else clear();
  owner = name;
});

/** How many files of a row are not stored. @param {Row} row */
export const waiting = (row) => row.total - row.stored.value;

effect(() => {
  uploading.value = rows.value.filter(isBusy).reduce((sum, row) => sum + waiting(row), 0);
});

/** Takes in a message of the worker. @param {any} news */
function hear(news) {
  if (news.kind === "moved") moved.value = "The upload went on after an interruption.";
  else if (news.kind === "waits") [stalled.value, moved.value] = [news.why, ""];
  else if (news.kind === "goes on") stalled.value = "";
  else if (news.kind === "locked") renew();
  const row = rows.value.find((one) => one.id === news.row);
  if (row) progress(row, news);
}

/** Takes in how far a row is. @param {Row} row @param {import("./worker.js").Progress} news */
function progress(row, news) {
  row.sent.value = news.sent;
  if (news.anew) row.note.value = "The file had changed, so it started again.";
  // If the name of an empty folder is taken, the folder exists: nothing is left to do.
  const taken = news.taken.filter((path) => row.files.get(path)?.file || !row.files.delete(path));
  if (taken.length) row.taken.value = [...row.taken.value, ...taken];
  if (news.failed.length) row.failed.value = [...row.failed.value, ...news.failed];
  const arrived = news.stored.flatMap((path) => row.files.get(path) ?? []);
  if (arrived.length) noteStored(idOf(row), arrived);
  row.stored.value += arrived.filter(isFile).length;
  for (const one of arrived) {
    one.state = "stored";
    row.files.delete(one.path);
    for (const tell of stored) tell(row.bucket, row.prefix + one.path, one.file);
  }
  measure();
  row.full = news.full;
  if (news.ended !== undefined) end(row, news.stopped ? "" : news.ended);
}

/** Ends a row. If every file is stored, or it is one small file, nothing is kept for a later try. @param {Row} row @param {string} why */
function end(row, why) {
  if (row.state.value !== "stopped") row.state.value = "ended";
  row.why.value = why;
  const isRepeated = rows.value.some((other) => isBusy(other) && idOf(other) === idOf(row)); // the record is the other's
  if (!isRepeated && (!row.files.size || (!row.folder && row.bytes <= LARGE))) forget(idOf(row));
  if (!busy()) measured = [];
  for (const tell of ended) tell(row);
}

/** Measures the speed over the last seconds. */
function measure() {
  const now = Date.now();
  const total = rows.value.reduce((sum, row) => sum + row.sent.value, 0);
  measured = [...measured.filter(([at]) => now - at < RATE_OVER_MS), [now, total]];
  const [first] = measured;
  if (first && now - first[0] > 500) rate.value = Math.max(0, (1000 * (total - first[1])) / (now - first[0]));
}

// --- rows

/** Divides a plan into rows: one for each folder and each large file. More than five small files share a row.
 * @param {Planned[]} plan @param {string} [loose] That of the row which the plan continues: its files stay together.
 * @returns {{name: string, folder: boolean, loose: string, plan: Planned[]}[]} */
function rowsOf(plan, loose) {
  if (loose) return [{ name: `${plan.length.toLocaleString()} files`, folder: true, loose, plan }];
  const folders = Map.groupBy(plan, ({ path }) => path.slice(0, path.indexOf("/") + 1));
  const files = folders.get("")?.filter(waits) ?? [];
  folders.delete("");
  const small = files.filter((one) => one.bytes <= LARGE);
  const together = small.length > ALONE_MOST;
  const alone = together ? files.filter((one) => one.bytes > LARGE) : files;
  return [
    ...[...folders].map(([path, plan]) => ({ name: path.slice(0, -1), folder: true, loose: "", plan })),
    ...alone.map((one) => ({ name: one.path, folder: false, loose: "", plan: [one] })),
    ...(together ? rowsOf(small, random(4)) : []),
  ];
}

/** The key of a row's record (`link/kept.js`). It names the user, as several may upload to one folder from this browser.
 * @param {{bucket: string, prefix: string, name: string, folder?: boolean, loose?: string}} row */
export const idOf = ({ bucket, prefix, name, folder, loose = "" }) =>
  `${owner}:${bucket}/${prefix}${name}${folder ? "/" : ""}${loose}`;

/** Adds rows for a plan, and begins to send it. If no upload is running, first removes the rows that ended without a
 * problem. Returns the ids of the new records.
 * @param {string} bucket @param {string} prefix @param {Planned[]} plan @param {{note?: string, loose?: string}} [how] */
export function add(bucket, prefix, plan, { note = "", loose } = {}) {
  writes.any = true; // the worker sends its own requests
  if (!busy()) {
    moved.value = "";
    rows.value = rows.value.filter((row) => row.taken.value.length || row.failed.value.length || row.why.value);
  }
  return rowsOf(plan, loose).filter((part) => part.plan.some(waits)).map((part) => {
    const files = part.plan.filter(waits);
    const before = part.plan.filter((one) => one.state === "stored" && isFile(one)).length;
    /** @type {Row} */
    const row = {
      ...part,
      id: next++,
      bucket,
      prefix,
      files: new Map(files.map((one) => [one.path, one])),
      total: before + files.filter(isFile).length,
      bytes: files.reduce((sum, one) => sum + one.bytes, 0),
      state: signal(/** @type {State} */ ("runs")),
      sent: signal(0),
      stored: signal(before),
      taken: signal(/** @type {string[]} */ ([])),
      failed: signal(/** @type {{path: string, why: string, changed: boolean}[]} */ ([])),
      why: signal(""),
      note: signal(note),
    };
    rows.value = [...rows.value, row];
    begin(row, files);
    return idOf(row);
  });
}

/** Gives a row to the worker, 2,000 files at a time, so that the page does not freeze. It begins once its record is written.
 * @param {Row} row @param {Planned[]} files */
async function begin(row, files) {
  const { id, name, folder, loose, bucket, prefix, total } = row;
  const steps = row.plan.map(({ source, path, bytes, modified, state, over }) => (
    { source, path, bytes, modified, state, over }
  ));
  const handles = handlesOf(row.plan.filter((one) => one.file || waits(one)));
  const file = folder ? undefined : { bytes: row.bytes, modified: files[0]?.modified ?? 0 };
  const written = keep({
    id: idOf(row),
    user: owner,
    name,
    folder,
    loose,
    bucket,
    prefix,
    files: total,
    file,
    steps,
    handles,
  });
  const hand = uploadWorker();
  hand.postMessage(credentials());
  for (let at = 0; at < files.length && isBusy(row); at += AT_ONCE) {
    const some = files.slice(at, at + AT_ONCE).map(({ path, file, replace }) => ({
      path,
      file,
      replace,
      type: file ? typeOf(file) : "application/octet-stream",
    }));
    hand.postMessage({ row: id, files: some });
    if (files.length > AT_ONCE) await new Promise((go) => setTimeout(go));
  }
  await written;
  if (isBusy(row)) hand.postMessage({ row: id, begin: { bucket, prefix, foreign: isForeign(bucket) } });
}

/** Pauses rows, or lets them go on. @param {boolean} yes @param {Row[]} [some] */
export function pause(yes, some = rows.value) {
  for (const row of some) {
    if (row.state.value !== (yes ? "runs" : "paused")) continue;
    worker?.postMessage({ row: row.id, paused: yes });
    row.state.value = yes ? "paused" : "runs";
  }
}

/** Stops a row. Parts that have arrived are kept for a later try, except in a drive of another. @param {Row} row */
export function stop(row) {
  if (!isBusy(row)) return;
  worker?.postMessage({ row: row.id, stop: true });
  row.state.value = "stopped";
}

/** The files of a row that were not stored because they have changed or are gone. @param {Row} row */
export const changedIn = (row) => row.failed.value.flatMap((one) => (one.changed && row.files.get(one.path)) || []);

/** Removes a row from the list, and stops it if necessary. @param {Row} row */
export function drop(row) {
  stop(row);
  rows.value = rows.value.filter((one) => one !== row);
}

/** Stops all, and forgets the list. */
export function clear() {
  for (const row of rows.value) stop(row);
  rows.value = [];
  moved.value = stalled.value = "";
  measured = [];
}

/** Bytes and files that are being uploaded to a bucket, and are not in its usage yet. @param {string} bucket */
export function underWay(bucket) {
  const some = rows.value.filter((row) => row.bucket === bucket && isBusy(row));
  const left = (/** @type {Row} */ row) => row.bytes - row.sent.value;
  return {
    bytes: some.reduce((sum, row) => sum + left(row), 0),
    files: some.reduce((sum, row) => sum + row.files.size, 0),
  };
}

/** Whether files are on their way into a folder, or one below it. @param {string} bucket @param {string} folder */
export const isUploadingInto = (bucket, folder) =>
  rows.value.some((row) =>
    row.bucket === bucket && isBusy(row) && [...row.files.keys()].some((path) => (row.prefix + path).startsWith(folder))
  );

addEventListener("beforeunload", (event) => {
  if (user.value && (busy() || checking.value)) event.preventDefault();
});
