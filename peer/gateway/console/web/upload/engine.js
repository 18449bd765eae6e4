/** Sends one file in parts. It gets requests and timers from its caller, so that it can be tested without a browser.
 * Parts that the cluster reports are not sent again.
 *
 * Each request may be repeated, and several browsers may send the same file at once: a part replaces an equal one, and
 * completing an upload twice gives the same answer. */

import { Refused } from "./peers.js";

/** @typedef {{number: number, sha256?: string}} There A part that has arrived, with its hash in base64 if it came with one. */
/**
 * @typedef {object} Transport Requests to one peer. Throws the errors of `peers`.
 * @property {(origin: string, anew: boolean) => Promise<{id: string, parts: There[]}>} begin Finds an unfinished upload of this file with its parts, or begins one. `anew`: delete unfinished ones first.
 * @property {(origin: string, id: string, number: number, part: Blob, sent: (bytes: number) => void, stop: AbortSignal) => Promise<void>} put
 * @property {(origin: string, id: string, md5: string) => Promise<unknown>} complete
 * @property {(gate: import("./peers.js").Gate, stop: AbortSignal) => Promise<string>} md5 Of the whole file, in base64.
 * @property {(part: Blob) => Promise<string>} hash SHA-256 in base64; "" if the browser cannot hash.
 */
/** `peers` and `slots` are shared by all uploads of a page. `gate` pauses this one, `stop` ends it.
 * @typedef {{peers: import("./peers.js").Peers, slots: import("./peers.js").Slots, gate: import("./peers.js").Gate, stop: AbortSignal}} Means */
/** @typedef {{kind: "sent", bytes: number} | {kind: "changed"}} News */

const MIB = 2 ** 20;
const LANES = 3; // of the six connections that a browser opens to one address
const PARTS_MOST = 9_000; // S3 allows 10,000
const TRIES = 3;

/** The size of a part in bytes. It is a multiple of the chunk size, so that no part but the last ends with a small chunk.
 * @param {number} bytes */
export const partSize = (bytes) => Math.max(16 * MIB, Math.ceil(bytes / PARTS_MOST / (4 * MIB)) * 4 * MIB);

export class Upload {
  /** Bytes that were sent, by part. @type {Map<number, number>} */
  #sent = new Map();
  #total = 0;

  /** @param {Blob} file @param {Transport} transport @param {Means} means @param {(news: News) => void} tell @param {number} [part] */
  constructor(file, transport, means, tell, part = partSize(file.size)) {
    this.file = file;
    this.transport = transport;
    this.means = means;
    this.tell = tell;
    this.part = part;
  }

  /** Sends the file. Resolves to the cluster's answer about the finished object. Throws Refused. */
  async run() {
    for (let tries = 1;; tries += 1) {
      const over = new AbortController();
      try {
        return await this.#once(AbortSignal.any([this.means.stop, over.signal]));
      } catch (error) {
        // The unfinished upload was deleted meanwhile: begin a new one.
        if (!isGone(error) || tries === TRIES) throw error;
      } finally {
        over.abort(); // ends the other lanes
      }
    }
  }

  /** Finds or begins the upload, sends its missing parts, and completes it. @param {AbortSignal} stop */
  async #once(stop) {
    const { peers, gate, slots } = this.means;
    let { id, parts } = await peers.ask((origin) => this.transport.begin(origin, false), stop);
    if (!(await this.#same(parts))) {
      this.tell({ kind: "changed" });
      ({ id, parts } = await peers.ask((origin) => this.transport.begin(origin, true), stop));
    }
    const md5 = this.transport.md5(gate, stop); // beside the parts, which go out of order
    md5.catch(() => {}); // awaited below, unless a part fails
    const missing = this.#missing(new Set(parts.map((part) => part.number)));
    const lane = async () => {
      for (let number = missing.shift(); number; number = missing.shift()) {
        const one = number;
        await gate.passed(stop);
        await slots.use(() => this.#put(id, one, stop));
      }
    };
    try {
      await Promise.all(Array.from({ length: LANES }, lane));
    } catch (error) {
      if (!isGone(error)) throw error; // another browser may have completed it: then `complete` gives the same answer
    }
    const sum = await md5;
    await gate.passed(stop);
    return peers.ask((origin) => this.transport.complete(origin, id, sum), stop);
  }

  /** Whether the parts that have arrived are of this file, by the hash of the last one that has a hash.
   * @param {There[]} parts */
  async #same(parts) {
    const known = parts.findLast((part) => part.sha256);
    if (!known) return true;
    const hash = await this.transport.hash(this.#blob(known.number));
    return !hash || hash === known.sha256;
  }

  /** The numbers of the parts to send. An empty file has one part, too. @param {Set<number>} there */
  #missing(there) {
    this.#sent.clear();
    this.#total = 0;
    /** @type {number[]} */
    const missing = [];
    for (let number = 1; number === 1 || (number - 1) * this.part < this.file.size; number += 1) {
      if (there.has(number)) this.#note(number, this.#blob(number).size);
      else missing.push(number);
    }
    return missing;
  }

  /** @param {number} number */
  #blob(number) {
    return this.file.slice((number - 1) * this.part, number * this.part);
  }

  /** @param {number} number @param {number} bytes */
  #note(number, bytes) {
    this.#total += bytes - (this.#sent.get(number) ?? 0);
    this.#sent.set(number, bytes);
    this.tell({ kind: "sent", bytes: this.#total });
  }

  /** @param {string} id @param {number} number @param {AbortSignal} stop */
  async #put(id, number, stop) {
    const part = this.#blob(number);
    const sent = (/** @type {number} */ bytes) => {
      if (!stop.aborted) this.#note(number, Math.min(bytes, part.size));
    };
    await this.means.peers.ask((origin) => this.transport.put(origin, id, number, part, sent, stop), stop);
    sent(part.size);
  }
}

/** @param {unknown} error */
const isGone = (error) => error instanceof Refused && error.code === "NoSuchUpload";
