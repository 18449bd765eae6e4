/** Sends many files: small ones together in forms, large ones one after the other in parts. Like `engine`, it gets
 * requests and timers from its caller. A file that is refused does not stop the others. */

import { random } from "../core/random.js";
import { Upload } from "./engine.js";
import { Refused } from "./peers.js";
import { LARGE } from "./sizes.js";

/** `file` is null for an empty folder, whose path ends with a slash. `replace`: the ETag of the object that it may
 * replace. Otherwise the name must be free.
 * @typedef {{path: string, file: File | null, type: string, replace?: string}} Entry */
/** A small file in memory. @typedef {{entry: Entry, bytes: Uint8Array<ArrayBuffer>, sha256: string, md5: string}} Read */
/**
 * @typedef {object} Carrier Requests to one peer. Throws the errors of `peers`.
 * @property {(entry: Entry) => Promise<Read>} read Throws Refused if the file has changed or is gone.
 * @property {(origin: string, files: Read[], operation: string, sent: (bytes: number) => void, stop: AbortSignal) => Promise<string[]>} form Stores the files. Resolves to the paths of those that were left out: their names are taken, or they did not replace their objects. Repeated with the same `operation`, it gives the same answer.
 * @property {Carrier["form"]} put Like `form`, for one file. Leaves it out only if its name has an object that it may not replace.
 * @property {(entry: Entry) => import("./engine.js").Transport} parts
 */
/** @typedef {import("./engine.js").Means} Means */

const MIB = 2 ** 20;
const LANES = 3;
export const FORM_FILES = 200;
const FORM_BYTES = 8 * MIB;

/** @param {Entry} entry */
const sizeOf = (entry) => entry.file?.size ?? 0;
/** @param {Read[]} read */
const bytesIn = (read) => read.reduce((sum, one) => sum + one.bytes.length, 0);

/** Divides the files into forms, in their order, as many as fit into each. @param {Entry[]} files */
export function* forms(files) {
  /** @type {Entry[]} */
  let some = [];
  let bytes = 0;
  for (const one of files) {
    if (some.length && (some.length === FORM_FILES || bytes + sizeOf(one) > FORM_BYTES)) {
      yield some;
      some = [];
      bytes = 0;
    }
    some.push(one);
    bytes += sizeOf(one);
  }
  if (some.length) yield some;
}

export class Batch {
  /** Bytes that were sent. */
  sent = 0;
  /** Paths that the cluster has stored. @type {string[]} */
  stored = [];
  /** Paths whose names exist already, if existing files must not be replaced. @type {string[]} */
  taken = [];
  /** @type {{path: string, why: string, changed: boolean}[]} */
  failed = [];
  /** Whether a file differed from the one whose upload had been begun, so that it was sent from the start. */
  anew = false;

  /** @param {Entry[]} files @param {Carrier} carrier @param {Means} means @param {() => void} tell Called after each change. */
  constructor(files, carrier, means, tell) {
    this.files = files;
    this.carrier = carrier;
    this.means = means;
    this.tell = tell;
  }

  /** Sends all files. Throws Refused if nothing more can be stored; `stored` then has those that were. */
  async run() {
    const over = new AbortController();
    const means = { ...this.means, stop: AbortSignal.any([this.means.stop, over.signal]) };
    const small = forms(this.files.filter((one) => sizeOf(one) <= LARGE));
    const large = this.files.filter((one) => sizeOf(one) > LARGE);
    const lane = async () => {
      for (const some of small) await this.#together(some, random(8), means);
    };
    const alone = async () => {
      for (const one of large) await this.#alone(one, means);
    };
    try {
      await Promise.all([...Array.from({ length: LANES }, lane), alone()]);
    } finally {
      over.abort();
    }
  }

  /** Sends small files in one form. @param {Entry[]} some @param {string} operation @param {Means} means */
  async #together(some, operation, means) {
    await means.gate.passed(means.stop);
    const read = (await Promise.all(some.map((one) => this.#read(one)))).filter((one) => one !== null);
    const left = read.length ? await this.#send("form", read, operation, means) : [];
    for (const one of left) {
      // A form also leaves out a replacement if the old file is gone, or if the peer ignores a field's If-Match.
      if (one.entry.replace) await means.gate.passed(means.stop);
      const isTaken = !one.entry.replace || (await this.#send("put", [one], operation, means)).length > 0;
      if (!isTaken) continue;
      this.taken.push(one.entry.path);
      this.#note({ sent: 0 }, one.bytes.length);
    }
  }

  /** Reads a file into memory; null if it was refused. @param {Entry} entry */
  async #read(entry) {
    try {
      return await this.carrier.read(entry);
    } catch (error) {
      this.#refused(entry.path, error);
      return null;
    }
  }

  /** Sends files in one request, and resolves to those that were left out. If it is refused because of one of them, finds
   * that one by halving.
   * @param {"form" | "put"} way @param {Read[]} read @param {string} operation @param {Means} means @returns {Promise<Read[]>} */
  async #send(way, read, operation, means) {
    const size = bytesIn(read);
    const before = { sent: 0 };
    const sent = (/** @type {number} */ bytes) => this.#note(before, Math.min(bytes, size));
    const { peers, slots, stop } = means;
    try {
      const taken = await slots.use(() =>
        peers.ask((origin) => this.carrier[way](origin, read, operation, sent, stop), stop)
      );
      const names = new Set(taken);
      const left = read.filter((one) => names.has(one.entry.path));
      this.stored.push(...read.map((one) => one.entry.path).filter((path) => !names.has(path)));
      sent(size - bytesIn(left));
      return left;
    } catch (error) {
      sent(0);
      if (!(error instanceof Refused) || error.whole) throw error;
      const [first] = read;
      if (read.length === 1 && first) {
        this.#refused(first.entry.path, error);
        return [];
      }
      // One of the files is refused: send each half alone. The cluster recognises those that it has stored by the
      // operation.
      const half = Math.ceil(read.length / 2);
      const left = await this.#send(way, read.slice(0, half), operation, means);
      return [...left, ...await this.#send(way, read.slice(half), operation, means)];
    }
  }

  /** Sends a large file in parts. @param {Entry} entry @param {Means} means */
  async #alone(entry, means) {
    await means.gate.passed(means.stop);
    const before = { sent: 0 };
    const tell = (/** @type {import("./engine.js").News} */ news) => {
      if (news.kind === "changed") this.anew = true;
      else this.#note(before, news.bytes);
    };
    try {
      await new Upload(/** @type {File} */ (entry.file), this.carrier.parts(entry), means, tell).run();
      this.stored.push(entry.path);
      this.tell();
    } catch (error) {
      if (error instanceof Refused && error.code === "PreconditionFailed") this.taken.push(entry.path);
      else this.#refused(entry.path, error);
    }
  }

  /** Notes a refused file. Throws the error instead if it is no Refused, or if it holds for the other files, too.
   * @param {string} path @param {unknown} error */
  #refused(path, error) {
    if (!(error instanceof Refused) || error.whole) throw error;
    this.failed.push({ path, why: error.message, changed: error.code === CHANGED });
    this.tell();
  }

  /** Replaces the number of bytes that were counted for a file or a form.
   * @param {{sent: number}} before @param {number} bytes */
  #note(before, bytes) {
    this.sent += bytes - before.sent;
    before.sent = bytes;
    this.tell();
  }
}

/** The error code for a file that has changed since it was chosen, or is gone. */
export const CHANGED = "Changed";
