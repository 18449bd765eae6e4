/** The worker that sends all uploads of a page. Browsers slow down the timers of hidden pages, but not those of workers.
 *
 * Messages in: `{row, files}` adds files to a row, `{row, begin: Target}` begins it, `{row, paused: boolean}`, `{row, stop}`;
 * `{bearer, origins}` renews the credential. Messages out: `Progress` of a row, and news of the peers. */

import { answers } from "../link/health.js";
import { STORED_BEFORE } from "../link/uncoded.js";
import { sentence, silence } from "../link/words.js";
import { md5 } from "../vendor/md5.js";
import { Batch, CHANGED } from "./batch.js";
import { partSize } from "./engine.js";
import { Busy, Gate, Locked, Peers, Refused, Silent, Slots, watch } from "./peers.js";

/** @typedef {import("./batch.js").Entry} Entry */
/** `foreign`: the drive is another's. Its unfinished uploads would take the owner's room, and the user sees them nowhere.
 * @typedef {{bucket: string, prefix: string, foreign: boolean}} Target */
/** `stored`, `taken` and `failed` have only the files that are new since the last message. `ended`: the error, "" if
 * there was none; undefined while the row is being sent.
 * @typedef {{row: number, sent: number, stored: string[], taken: string[], failed: {path: string, why: string, changed: boolean}[], anew: boolean, ended?: string, full?: boolean, stopped?: boolean}} Progress */
/** @typedef {{files: Entry[], gate: Gate, stop: AbortController, target?: Target, runs: boolean}} Row */

const SILENT_S = 4;
const HEALTH_MS = 1_000;
const ABORT_MS = 10_000;
const TOLD_MS = 200;
const SLOTS = 3;
const ROWS_AT_ONCE = 3;
const SUMMED_BYTES = 4 * 2 ** 20;
const FILE = "x-atoll-meta-console-file";
const OPERATION = "x-atoll-operation";
const NAME_IS_FREE = { "if-none-match": "*" };
const GONE = "The file has changed since it was chosen, or is gone.";

let bearer = "";
/** @type {Map<number, Row>} */
const rows = new Map();
const slots = new Slots(SLOTS);
const wait = (/** @type {number} */ seconds) => new Promise((go) => setTimeout(go, seconds * 1_000));
const alive = (/** @type {string} */ origin) => answers(origin, HEALTH_MS);

const peers = new Peers([location.origin], { wait, alive }, (news) => self.postMessage(news));

/** The error for an answer other than 2xx. @param {number} status 0 without an answer. @param {any} body */
function failure(status, body) {
  const told = body?.error ?? {};
  const text = String(told.message || `the server answers ${status}`).replace(STORED_BEFORE, "");
  const why = sentence(text, told.code);
  if (!status) return new Silent(silence());
  if (status === 401) return new Locked(why);
  if (told.retry || status === 503 || told.code === "BadDigest" || told.code === "IncompleteBody") {
    return new Busy(why);
  }
  return new Refused(why, told.code ?? "", status !== 400 && status !== 412 && status !== 413);
}

/** Sends a request, and resolves to its JSON; null if the answer has none. Throws the errors of `peers`.
 * @param {string} origin @param {string} method @param {string} path @param {AbortSignal} stop @param {{json?: unknown, headers?: Record<string, string>}} [more] */
async function ask(origin, method, path, stop, { json, headers = {} } = {}) {
  const sent = {
    "content-type": "application/json",
    ...headers,
    authorization: `Bearer ${bearer}`,
  };
  const dead = new AbortController();
  const signal = AbortSignal.any([stop, dead.signal]);
  const silence = watch({ silent_s: SILENT_S, alive: () => alive(origin), end: () => dead.abort(), wait });
  const body = json === undefined ? undefined : JSON.stringify(json);
  const answer = await fetch(origin + path, { method, headers: sent, body, signal }).catch(() => null);
  const told = answer?.status === 204 ? null : await answer?.json().catch(() => undefined);
  silence.done();
  if (!answer?.ok) throw failure(answer?.status ?? 0, told);
  if (told === undefined) throw new Silent("The answer broke off.");
  return told;
}

/** Sends bytes by XMLHttpRequest, because fetch does not report the progress of a body.
 * @param {string} method @param {string} url @param {Blob} body @param {Record<string, string>} headers @param {(bytes: number) => void} sent @param {AbortSignal} stop */
async function send(method, url, body, headers, sent, stop) {
  stop.throwIfAborted();
  const { origin } = new URL(url);
  const request = new XMLHttpRequest();
  const end = () => request.abort();
  const silence = watch({ silent_s: SILENT_S, alive: () => alive(origin), end, wait });
  request.upload.onprogress = (event) => {
    silence.heard();
    sent(event.loaded);
  };
  request.open(method, url);
  for (const [name, value] of Object.entries({ ...headers, authorization: `Bearer ${bearer}` })) {
    request.setRequestHeader(name, value);
  }
  stop.addEventListener("abort", end);
  const ended = new Promise((done) => {
    request.onloadend = done;
  });
  request.send(body);
  await ended;
  silence.done();
  stop.removeEventListener("abort", end);
  stop.throwIfAborted();
  let told = null;
  try {
    told = JSON.parse(request.responseText);
  } catch {
    // the answer is not JSON
  }
  if (request.status !== 200) throw failure(request.status, told);
  return told;
}

/** The bytes of a file, or of a part of one. Throws Refused. @param {Blob} blob */
async function bytesOf(blob) {
  try {
    return new Uint8Array(await blob.arrayBuffer());
  } catch {
    throw new Refused(GONE, CHANGED, false);
  }
}

const base64 = (/** @type {Uint8Array} */ bytes) => btoa(String.fromCharCode(...bytes));

/** SHA-256 in base64. Browsers hash only in secure contexts; elsewhere it is "", and the peer checks only the length.
 * @param {Uint8Array<ArrayBuffer>} bytes */
async function hash(bytes) {
  if (!crypto.subtle) return "";
  return base64(new Uint8Array(await crypto.subtle.digest("SHA-256", bytes)));
}

/** @param {string} sha256 @returns {Record<string, string>} */
const digest = (sha256) => (sha256 ? { "content-digest": `sha-256=:${sha256}:` } : {});

/** The metadata by which rclone and `atoll sync` know that they need not send a file. Browsers tell its time only in
 * milliseconds. To rclone that is another time, so it compares the MD5.
 * @param {File | null} file @param {string} md5 @returns {Record<string, string>} */
const described = (file, md5) => (file ? { mtime: (file.lastModified / 1000).toFixed(3), md5chksum: md5 } : {});

/** @param {string} etag */
const ifMatch = (etag) => ({ "if-match": `"${etag}"` });

/** Writes a file on condition that its name has the object that it may replace, or none.
 * @template T @param {Entry} entry @param {(condition: Record<string, string>) => Promise<T>} write */
async function conditionally({ replace }, write) {
  try {
    if (replace) return await write(ifMatch(replace));
  } catch (error) {
    if (!(error instanceof Refused && error.code === "NoSuchKey")) throw error;
  }
  return write(NAME_IS_FREE);
}

/** @param {import("./batch.js").Read} read */
function headersOf({ entry, sha256, md5 }) {
  const own = Object.entries(described(entry.file, md5)).map(([name, value]) => [`x-atoll-meta-${name}`, value]);
  return { "content-type": entry.type, ...digest(sha256), ...Object.fromEntries(own) };
}

/** @param {import("./batch.js").Read[]} files @param {string} border */
function formOf(files, border) {
  const fields = files.flatMap((read) => {
    const headers = {
      "content-disposition": `form-data; name="file"; filename*=UTF-8''${encodeURIComponent(read.entry.path)}`,
      "content-length": String(read.bytes.length),
      ...headersOf(read),
      ...(read.entry.replace ? ifMatch(read.entry.replace) : {}),
    };
    const head = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`).join("");
    return [`--${border}\r\n${head}\r\n`, read.bytes, "\r\n"];
  });
  return new Blob([...fields, `--${border}--\r\n`]);
}

/** The requests that store files of one row.
 * @param {Target} target @param {Map<Entry, string>} begun Gets the address of each upload in parts. @param {AbortSignal} stop @returns {import("./batch.js").Carrier} */
function carrier({ bucket, prefix }, begun, stop) {
  const base = `/v1/buckets/${encodeURIComponent(bucket)}`;

  /** The paths of the files that a request has not stored because of their conditions.
   * @param {import("./batch.js").Read[]} files @param {Promise<{taken?: string[]}>} request */
  async function leftOut(files, request) {
    try {
      return ((await request).taken ?? []).map((key) => key.slice(prefix.length));
    } catch (error) {
      if (error instanceof Refused && error.code === "PreconditionFailed") return files.map((one) => one.entry.path);
      throw error;
    }
  }

  return {
    async read(entry) {
      const bytes = entry.file ? await bytesOf(entry.file) : new Uint8Array();
      return { entry, bytes, sha256: await hash(bytes), md5: base64(md5(bytes)) };
    },

    form(origin, files, operation, sent, end) {
      const border = `atoll-${operation}`;
      const url = `${origin}${base}/upload?prefix=${encodeURIComponent(prefix)}`;
      // A peer that ignores a field's If-Match applies the form's condition, and so replaces nothing.
      const headers = {
        "content-type": `multipart/form-data; boundary=${border}`,
        [OPERATION]: operation,
        ...NAME_IS_FREE,
      };
      return leftOut(files, send("POST", url, formOf(files, border), headers, sent, end));
    },

    put(origin, files, operation, sent, end) {
      const file = /** @type {import("./batch.js").Read} */ (files[0]);
      const url = `${origin}${base}/objects/${encodeURIComponent(prefix + file.entry.path)}`;
      const headers = { ...headersOf(file), [OPERATION]: operation };
      const body = new Blob([file.bytes]);
      const written = conditionally(
        file.entry,
        (condition) => send("PUT", url, body, { ...headers, ...condition }, sent, end),
      );
      return leftOut(files, written);
    },

    parts: (entry) => inParts(base, prefix + entry.path, entry, begun, stop),
  };
}

/** The requests that send one file in parts. Its size, time and part size are stored with the upload, so that the same
 * file is recognised.
 * @param {string} base @param {string} key @param {Entry} entry @param {Map<Entry, string>} begun @param {AbortSignal} stop @returns {import("./engine.js").Transport} */
function inParts(base, key, entry, begun, stop) {
  const file = /** @type {File} */ (entry.file);
  const path = `${base}/uploads/${encodeURIComponent(key)}`;
  const part = partSize(file.size);
  const mark = `${file.size}-${file.lastModified}-${part}`;

  /** The parts that have arrived of an upload; null if the upload is of another file.
   * @param {string} origin @param {string} id */
  async function arrived(origin, id) {
    /** @type {import("./engine.js").There[]} */
    const parts = [];
    let after = 0;
    do {
      const page = await ask(origin, "GET", `${path}?upload=${id}&after=${after}`, stop);
      if (page.metadata["console-file"] !== mark) return null;
      parts.push(...page.parts);
      after = page.next ?? 0;
    } while (after);
    return parts;
  }

  return {
    async begin(origin, anew) {
      const known = await ask(origin, "GET", `${base}/uploads?prefix=${encodeURIComponent(key)}`, stop);
      for (const one of known.uploads) {
        const parts = one.key === key ? await arrived(origin, one.upload) : null;
        if (!parts) continue;
        if (!anew) return { id: one.upload, parts };
        await ask(origin, "DELETE", `${path}?upload=${one.upload}`, stop);
      }
      const headers = { "content-type": entry.type, [FILE]: mark };
      const { upload } = await ask(origin, "POST", path, stop, { headers });
      return { id: upload, parts: [] };
    },

    async put(origin, id, number, blob, sent, end) {
      begun.set(entry, `${path}?upload=${id}`);
      const bytes = await bytesOf(blob);
      const headers = digest(await hash(bytes));
      // A Blob, because developer tools copy the bytes of any other body.
      await send("PUT", `${origin}${path}?upload=${id}&part=${number}`, new Blob([bytes]), headers, sent, end);
    },

    complete: (origin, id, md5) =>
      conditionally(entry, (headers) => {
        const json = { metadata: described(file, md5) };
        return ask(origin, "POST", `${path}?upload=${id}`, stop, { json, headers });
      }),

    async md5(gate, end) {
      const sum = md5.create();
      for (let at = 0; at < file.size; at += SUMMED_BYTES) {
        await gate.passed(end);
        sum.update(await bytesOf(file.slice(at, at + SUMMED_BYTES)));
      }
      return base64(sum.digest());
    },

    hash: async (blob) => hash(await bytesOf(blob)),
  };
}

// --- rows

/** The row with this id, which is made if necessary. @param {number} id */
function known(id) {
  let row = rows.get(id);
  if (!row) {
    row = { files: [], gate: new Gate(), stop: new AbortController(), runs: false };
    rows.set(id, row);
  }
  return row;
}

/** Begins waiting rows until three are running. Paused rows do not count. */
function next() {
  let running = [...rows.values()].filter((row) => row.runs && !row.gate.closed).length;
  for (const [id, row] of rows) {
    if (running >= ROWS_AT_ONCE) return;
    if (row.runs || row.gate.closed || !row.target) continue;
    running += 1;
    run(id, row, row.target);
  }
}

/** Sends a row, and reports how far it is at most every 0.2 s. @param {number} id @param {Row} row @param {Target} target */
async function run(id, row, target) {
  row.runs = true;
  let timer = 0;
  const told = { stored: 0, taken: 0, failed: 0 };
  const tell = (/** @type {Partial<Progress>} */ more = {}) => {
    clearTimeout(timer);
    timer = 0;
    const { sent, stored, taken, failed, anew } = batch;
    self.postMessage({
      row: id,
      sent,
      anew,
      stored: stored.slice(told.stored),
      taken: taken.slice(told.taken),
      failed: failed.slice(told.failed),
      ...more,
    });
    Object.assign(told, { stored: stored.length, taken: taken.length, failed: failed.length });
  };
  const stop = row.stop.signal;
  /** @type {Map<Entry, string>} */
  const begun = new Map();
  const batch = new Batch(row.files, carrier(target, begun, stop), { peers, slots, gate: row.gate, stop }, () => {
    timer ||= setTimeout(tell, TOLD_MS);
  });
  const outcome = await batch.run().then(() => ({ ended: "" }), (error) => ({
    ended: error instanceof Error ? error.message : String(error),
    full: error instanceof Refused && error.code === "QuotaExceeded",
  }));
  for (const [entry, path] of target.foreign ? begun : []) {
    if (batch.stored.includes(entry.path)) continue;
    const late = AbortSignal.timeout(ABORT_MS);
    await peers.ask((origin) => ask(origin, "DELETE", path, late), late).catch(() => {});
  }
  tell({ ...outcome, stopped: stop.aborted });
  rows.delete(id);
  next();
}

self.onmessage = ({ data }) => {
  if (data.bearer) {
    bearer = data.bearer;
    peers.meet(data.origins);
    peers.unlock();
  }
  if (data.row === undefined) return;
  const row = known(data.row);
  if (data.files) row.files.push(...data.files);
  if (data.begin) row.target = data.begin;
  if (data.paused) row.gate.close();
  if (data.paused === false) row.gate.open();
  if (data.stop) {
    row.stop.abort(new Error("stopped"));
    if (!row.runs) rows.delete(data.row);
  }
  next();
};
