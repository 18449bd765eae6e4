/** Generated uploads that are interrupted at any request, and compared with ones that never were. The real plan, notes,
 * batch and engine work against a model of a drive. */

import { same } from "../core/same.test.js";
import { stampOf, withNotes } from "../link/kept.js";
import { Batch } from "./batch.js";
import { Gate, Peers, Refused, Slots } from "./peers.js";
import { waits } from "./pick.js";
import { prepare, versionOf } from "./plan.js";
import { fitting, groups } from "./room.js";
import { LARGE } from "./sizes.js";

/** @typedef {import("./plan.js").Step} Step */
/** @typedef {import("./batch.js").Entry} Entry */
/** @typedef {"replace" | "both" | "skip"} Way */
/** @typedef {{size: number, lastModified: number}} Content */

const SEEDS = 120;

/** A file without bytes. @param {Content} content @returns {any} */
const fileOf = ({ size, lastModified }) => ({
  size,
  lastModified,
  slice: (/** @type {number} */ from, /** @type {number} */ to) => ({ size: Math.min(to, size) - from }),
});

/** A drive that keeps versions, so whatever the upload sends twice counts twice. Others' files take no room. */
class Drive {
  /** @type {Map<string, import("./names.js").Found>} */
  objects = new Map();
  /** @type {Map<string, {path: string, bytes: number, modified: number, parts: Map<number, number>}>} */
  uploads = new Map();
  /** The versions that the user has agreed to replace. @type {Set<string>} */
  agreed = new Set();
  written = 0;
  versions = 0;
  quota = Infinity;
  /** Whether the fields of a form can have conditions of their own. */
  readsFields = true;

  get used() {
    return [...this.uploads.values()].reduce((sum, one) => sum + sumOf(one.parts), this.written);
  }

  /** @param {string} key @param {Content} content */
  put(key, { size, lastModified }) {
    const changed = new Date(lastModified).toISOString();
    this.objects.set(key, { key, size, changed, etag: `${this.versions++}`, modified: changed });
  }

  /** @param {number} bytes */
  admit(bytes) {
    if (this.used + bytes > this.quota) throw new Refused("the quota is exceeded", "QuotaExceeded");
  }

  /** Stores a file of the upload, unless its name is taken. @param {Entry} entry */
  store({ path, file, replace }) {
    const old = this.objects.get(path);
    if (old && old.etag !== replace) return false;
    if (old && !this.agreed.has(versionOf(old))) throw new Error(`${path} is replaced without a question`);
    this.admit(file?.size ?? 0);
    this.written += file?.size ?? 0;
    this.put(path, file ?? { size: 0, lastModified: 0 });
    return true;
  }

  /** @param {() => void} step Throws if the page is gone. @returns {import("./batch.js").Carrier} */
  carrier(step) {
    /** The page may go before a request, or before its answer. @template T @param {() => T} work */
    const request = async (work) => {
      step();
      const answer = work();
      step();
      return answer;
    };
    return {
      read: async (entry) => ({ entry, bytes: new Uint8Array(), sha256: "", md5: "" }),
      form: async (_, files) => {
        const taken = [];
        for (const { entry } of files) {
          const replace = this.readsFields ? entry.replace : undefined;
          if (!(await request(() => this.store({ ...entry, replace })))) taken.push(entry.path);
        }
        return taken;
      },
      put: (_, files) => request(() => files.flatMap(({ entry }) => (this.store(entry) ? [] : [entry.path]))),
      parts: (entry) => {
        const { size: bytes, lastModified: modified } = /** @type {File} */ (entry.file);
        const id = `${entry.path} ${bytes} ${modified}`;
        const upload = this.uploads.get(id) ?? { path: entry.path, bytes, modified, parts: new Map() };
        return {
          begin: () =>
            request(() => {
              this.uploads.set(id, upload);
              return { id, parts: [...upload.parts.keys()].map((number) => ({ number })) };
            }),
          put: (_, __, number, part) =>
            request(() => {
              this.admit(part.size);
              upload.parts.set(number, part.size);
            }),
          complete: () =>
            request(() => {
              same(sumOf(upload.parts), bytes);
              this.uploads.delete(id);
              if (!this.store(entry)) throw new Refused("the name is taken", "PreconditionFailed");
            }),
          md5: async () => "",
          hash: async () => "",
        };
      },
    };
  }

  /** What a user can see. */
  get result() {
    const objects = [...this.objects.values()].map(({ key, size, changed }) => `${key} ${size} ${changed}`);
    return { objects: objects.sort(), unfinished: [...this.uploads.keys()], used: this.used };
  }
}

/** @param {Map<number, number>} parts */
const sumOf = (parts) => [...parts.values()].reduce((sum, bytes) => sum + bytes, 0);

/** A user's upload of local files, over any number of pages. */
class Sender {
  /** @type {Step[] | undefined} */
  record;
  /** @type {string[]} */
  asked = [];
  /** @type {"all" | "rest" | undefined} */
  ifGone = "rest";

  /** @param {Drive} drive @param {Map<string, Content | null>} local @param {Way} way */
  constructor(drive, local, way) {
    this.drive = drive;
    this.local = local;
    this.way = way;
  }

  /** Plans and sends until the page goes after `steps`. Resolves to whether the upload has ended.
   * @param {number} [steps] @param {number} [lost] How many of the last notes are lost then. */
  async visit(steps = Infinity, lost = 0) {
    const picked = [...this.local].map(([path, content]) => ({ path, file: content && fileOf(content) }));
    const prepared = await prepare(picked, this.record, this.means());
    if (!prepared) return true;
    for (const { id } of prepared.stale) this.drive.uploads.delete(id);
    const gone = new Error("the page is gone");
    const carrier = this.drive.carrier(() => {
      if (steps-- <= 0) throw gone;
    });
    const peers = new Peers(["a"], { wait: async () => {}, alive: async () => true }, () => {});
    const means = { peers, slots: new Slots(3), gate: new Gate(), stop: new AbortController().signal };
    const entries = prepared.plan.filter(waits).map((one) => ({ ...one, type: "" }));
    const batch = new Batch(entries, carrier, means, () => {});
    const error = await batch.run().catch((error) => error);
    if (error && error !== gone) throw error;
    same([batch.taken, batch.failed], [[], []]);
    const noted = batch.stored.slice(0, Math.max(0, batch.stored.length - (error ? lost : 0)));
    const stamps = entries.filter((one) => noted.includes(one.path)).map(stampOf);
    this.record = withNotes(
      prepared.plan.map((one) => ({ ...one, file: null, replace: undefined, arrived: 0 })),
      stamps,
    );
    return !error;
  }

  /** @returns {import("./plan.js").Means<import("./plan.js").Begun & {id: string}>} */
  means() {
    const { drive } = this;
    return {
      look: async (spelled) => ({
        spelled,
        there: new Map([...drive.objects].filter(([key]) => spelled.some((one) => one.path === key))),
        blocked: new Set(),
        room: { bytes: drive.quota - drive.used, files: Infinity, of: "", most: drive.quota },
      }),
      kindError: (path) => new Error(path),
      isGone: async (folder) => folder !== "" && ![...drive.objects.keys()].some((key) => key.startsWith(folder)),
      begun: async (paths) =>
        [...drive.uploads].filter(([, one]) => paths.has(one.path))
          .map(([id, one]) => ({ ...one, id, arrived: sumOf(one.parts) })),
      askGone: async (folder) => {
        this.asked.push(`gone ${folder}`);
        return this.ifGone;
      },
      askClash: async (clashes) => {
        this.asked.push(...clashes.map(({ one, old }) => `${one.path} ${versionOf(old)}`));
        if (this.way === "replace") { for (const { old } of clashes) drive.agreed.add(versionOf(old)); }
        return this.way;
      },
      fit: async (wanted, room) => [...fitting(groups(wanted), room)].flatMap((group) => group.files),
      beside: (path) => `${path} (2)`,
    };
  }
}

/** A drive with clashes, a local folder, an answer, and a quota that is just enough, or too small. @param {number} seed */
function generated(seed) {
  let state = seed * 7_919;
  const below = (/** @type {number} */ end) => (state = (state * 48_271) % 2_147_483_647) % end;
  let time = 1;
  const content = (/** @type {number} */ size) => ({ size, lastModified: time += 10_000 });
  const drive = new Drive();
  drive.readsFields = seed % 2 === 0;
  /** @type {Map<string, Content | null>} */
  const local = new Map(below(3) ? [] : [["top/empty/", null]]);
  const way = /** @type {Way} */ (["replace", "both", "skip"][seed % 3]);
  let [needed, equal] = [0, 0];
  for (let number = 0, files = 1 + below(6); number < files; number += 1) {
    const path = `${["", "top/", "top/", "top/sub/"][below(4)]}${number}`;
    const file = content(below(3) ? 1 + below(99) : LARGE + 1 + below(2 * LARGE));
    local.set(path, file);
    const there = [file, content(5), content(file.size)][below(6)];
    if (there) drive.put(path, there);
    if (there === file) equal += 1;
    if (!there || (there !== file && way !== "skip")) needed += file.size;
  }
  const isShort = below(5) === 0;
  drive.quota = isShort ? Math.floor(needed / 2) : needed;
  // A change before the upload would alter its first question: what fits, or whether equal files are asked about.
  const isFixed = isShort || (equal > 0 && equal === drive.objects.size);
  return { drive, sender: new Sender(drive, local, way), isFixed, below, content };
}

Deno.test("an interrupted upload ends as one that was never interrupted", async () => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    for (let at = 0, isOver = false; !isOver; at += 1) {
      try {
        isOver = await compare(seed, at);
      } catch (cause) {
        throw new Error(`seed ${seed}, first interrupted at step ${at}`, { cause });
      }
    }
  }
});

/** Interrupts an upload at this step and at random later ones, with a change each time. The other upload meets the changes
 * to waiting files before it begins, and those to stored files after its end. True if the step is past the upload's end.
 * @param {number} seed @param {number} at */
async function compare(seed, at) {
  const [{ drive, sender, isFixed, below, content }, whole] = [generated(seed), generated(seed)];
  for (let turn = 0; turn < at; turn += 1) below(2); // other changes for each step
  /** @type {((drive: Drive) => unknown)[]} */
  const afterwards = [];
  let visits = 0;
  for (let steps = at; !(await sender.visit(steps, below(3))); steps = below(12)) {
    visits += 1;
    const record = sender.record ?? [];
    const step = /** @type {Step} */ (record[below(record.length)]);
    const there = drive.objects.get(step.path);
    const isUnsent = waits(step) && step.path === step.source && (!there || versionOf(there) === step.over);
    const other = content(step.bytes);
    if (step.path.endsWith("/")) continue;
    if (step.state === "stored") {
      const isDeleted = below(2);
      const change = (/** @type {Drive} */ it) => (isDeleted ? it.objects.delete(step.path) : it.put(step.path, other));
      change(drive);
      afterwards.push(change);
    } else if (isUnsent && !isFixed && whole.drive.objects.get(step.path)?.changed !== isoOf(step.modified)) {
      if (below(2)) { for (const it of [drive, whole.drive]) it.put(step.path, other); }
      else for (const it of [sender, whole.sender]) it.local.set(step.source, other);
    }
  }
  await whole.sender.visit();
  for (const change of afterwards) change(whole.drive);
  same(drive.result, whole.drive.result);
  const clashes = sender.asked.filter((question) => !question.startsWith("gone"));
  same(clashes, [...new Set(clashes)]);
  return visits === 0;
}

const isoOf = (/** @type {number} */ ms) => new Date(ms).toISOString();

/** An upload of four files that has stored the first two, and noted them unless `isLost`. @param {boolean} [isLost] */
async function halfway(isLost = false) {
  const paths = ["top/a", "top/sub/b", "top/sub/c", "top/d"];
  const drive = new Drive();
  const sender = new Sender(drive, new Map(paths.map((path) => [path, { size: 1, lastModified: 1 }])), "skip");
  await sender.visit(4);
  for (const step of isLost ? [] : sender.record?.slice(0, 2) ?? []) step.state = "stored";
  return { drive, sender };
}

Deno.test("a file that was stored, not noted, and then changed by another is asked about", async () => {
  const { drive, sender } = await halfway(true);
  drive.put("top/a", { size: 7, lastModified: 9_001 });
  await sender.visit();
  same([sender.asked.length, drive.objects.get("top/a")?.size, drive.written], [1, 7, 4]);
});

Deno.test("a stored file that has changed locally is asked about, and a new one is sent", async () => {
  const { drive, sender } = await halfway();
  sender.way = "replace";
  for (const path of ["top/a", "top/new"]) sender.local.set(path, { size: 7, lastModified: 9_001 });
  await sender.visit();
  same([sender.asked.length, drive.objects.get("top/a")?.size, drive.written], [1, 7, 18]);
});

Deno.test("only the outermost folder that is gone is asked about, and the answer is followed", async () => {
  for (const folder of ["top/", "top/sub/"]) {
    for (const [way, files] of /** @type {const} */ ([["all", 2], ["rest", 1], [undefined, 0]])) {
      const { drive, sender } = await halfway();
      for (const key of drive.objects.keys()) if (key.startsWith(folder)) drive.objects.delete(key);
      sender.ifGone = way;
      await sender.visit();
      const inSub = [...drive.objects.keys()].filter((key) => key.startsWith("top/sub/"));
      same([sender.asked, inSub.length], [[`gone ${folder}`], files]);
    }
  }
});
