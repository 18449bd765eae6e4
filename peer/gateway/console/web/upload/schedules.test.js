/** The engine against peers that die, lose answers and refuse, without a browser: `deno test`. */

import { same } from "../core/same.test.js";
import { Batch, FORM_FILES, forms } from "./batch.js";
import { partSize, Upload } from "./engine.js";
import { Busy, Gate, Locked, Peers, Refused, Silent, Slots, watch } from "./peers.js";
import { LARGE } from "./sizes.js";

/** @typedef {import("./engine.js").There} There */
/** What happens to a request. "lost": it is carried out, but its answer is lost.
 * @typedef {"" | "silent" | "busy" | "lost" | "locked" | Error} Fate */

/** The value of a promise, or the message of its error. @param {Promise<unknown>} promise */
const outcome = (promise) => promise.catch((error) => `failed: ${error.message}`);

const hash = async (/** @type {Blob} */ part) => `hash of ${await part.text()}`;

/** Peers that share one store of uploads in parts. */
class Cluster {
  /** @type {Map<string, Map<number, string>>} */
  uploads = new Map();
  /** @type {Map<string, string>} */
  finished = new Map();
  /** What was asked, as "peer what", in order. @type {string[]} */
  asked = [];

  /** @param {(origin: string, what: string) => Fate} [fate] */
  constructor(fate = () => "") {
    this.fate = fate;
  }

  /** @template T @param {string} origin @param {string} what @param {() => T | Promise<T>} work */
  async meet(origin, what, work) {
    this.asked.push(`${origin} ${what}`);
    const fate = this.fate(origin, what);
    await Promise.resolve();
    if (fate === "silent") throw new Silent(`${origin} is dead`);
    if (fate === "busy") throw new Busy("no quorum");
    if (fate === "locked") throw new Locked("sign in");
    if (fate instanceof Error) throw fate;
    const answer = await work();
    if (fate === "lost") throw new Silent("the answer was lost");
    return answer;
  }

  /** @param {string} id */
  parts(id) {
    const found = this.uploads.get(id);
    if (!found) throw new Refused("there is no such upload", "NoSuchUpload");
    return found;
  }

  /** @returns {import("./engine.js").Transport} */
  transport() {
    return {
      begin: (origin, anew) =>
        this.meet(origin, "begin", () => {
          if (anew) this.uploads.clear();
          const [known] = this.uploads;
          const id = known?.[0] ?? `upload ${this.uploads.size + this.finished.size + 1}`;
          if (!known) this.uploads.set(id, new Map());
          return {
            id,
            parts: [...(known?.[1] ?? [])].map(([number, text]) => ({ number, sha256: `hash of ${text}` })),
          };
        }),
      put: (origin, id, number, part, sent) =>
        this.meet(origin, `part ${number}`, async () => {
          sent(part.size / 2);
          this.parts(id).set(number, await part.text());
        }),
      complete: (origin, id) =>
        this.meet(origin, "complete", () => {
          const done = this.finished.get(id);
          if (done !== undefined) return done;
          const whole = [...this.parts(id)].sort(([a], [b]) => a - b).map(([, text]) => text).join("");
          this.uploads.delete(id);
          this.finished.set(id, whole);
          return whole;
        }),
      hash,
      md5: () => Promise.resolve(""),
    };
  }
}

/** What uploads share. @param {string[]} origins */
function means(origins = ["a", "b", "c"]) {
  /** @type {string[]} */
  const news = [];
  const how = { wait: () => Promise.resolve(), alive: () => Promise.resolve(true) };
  const peers = new Peers(origins, how, ({ kind, ...more }) => {
    news.push([kind, ...Object.values(more)].join(" "));
  });
  return { peers, slots: new Slots(3), gate: new Gate(), stop: new AbortController().signal, news };
}

const TEXT = "abcdefghijklmnopqrstuvwxy";
const file = new File([TEXT], "a.txt", { lastModified: 1 });

/** @param {Cluster} cluster @param {ReturnType<typeof means>} [with_] */
const sent = (cluster, with_ = means()) => new Upload(file, cluster.transport(), with_, () => {}, 3).run();
const parts = (/** @type {Cluster} */ cluster) => cluster.asked.filter((one) => one.includes("part")).length;

Deno.test("when a peer dies, only the parts in flight are sent again", async () => {
  let left = 5;
  const cluster = new Cluster((origin) => (origin === "a" && --left < 0 ? "silent" : ""));
  const all = means();
  same(await sent(cluster, all), TEXT);
  same(parts(cluster) <= 9 + 3, true);
  same(all.news, ["moved a b"]);
});

Deno.test("an upload completes once, whichever answer is lost", async () => {
  const whats = ["begin", "complete", ...Array.from({ length: 9 }, (_, at) => `part ${at + 1}`)];
  for (const lost of whats) {
    let times = 0;
    const cluster = new Cluster((_, what) => (what === lost && times++ === 0 ? "lost" : ""));
    same(await sent(cluster), TEXT);
    same([cluster.uploads.size, cluster.finished.size], [0, 1]);
  }
});

Deno.test("two browsers that send one file at once both succeed despite lost answers", async () => {
  for (let seed = 1; seed <= 200; seed += 1) {
    let state = seed;
    const random = () => (state = (state * 48_271) % 2_147_483_647) / 2_147_483_647;
    const cluster = new Cluster(() => (random() < 0.15 ? "lost" : random() < 0.1 ? "silent" : ""));
    same(await Promise.all([sent(cluster), sent(cluster)]), [TEXT, TEXT]);
  }
});

Deno.test("what has arrived is not sent again, unless the file has changed", async () => {
  const cluster = new Cluster();
  cluster.uploads.set("old", new Map([[1, "abc"], [3, "ghi"]]));
  same([await sent(cluster), parts(cluster)], [TEXT, 7]);
  const changed = new Cluster();
  changed.uploads.set("old", new Map([[1, "abc"], [3, "???"]]));
  /** @type {string[]} */
  const kinds = [];
  const one = new Upload(file, changed.transport(), means(), (news) => kinds.push(news.kind), 3);
  same([await one.run(), parts(changed), kinds[0]], [TEXT, 9, "changed"]);
});

Deno.test("an upload that was aborted elsewhere starts again", async () => {
  const cluster = new Cluster((_, what) => {
    if (what === "part 5" && !cluster.finished.size && cluster.asked.length < 9) cluster.uploads.clear();
    return "";
  });
  same(await sent(cluster), TEXT);
});

Deno.test("without a quorum an upload waits, says so, and resumes by itself", async () => {
  let without = 20;
  const cluster = new Cluster((_, what) => (what.startsWith("part") && without-- > 0 ? "busy" : ""));
  const all = means();
  same(await sent(cluster, all), TEXT);
  same(all.news, ["waits no quorum", "goes on"]);
});

Deno.test("while its peer lives without a quorum, an upload says that, and reports no move", async () => {
  let without = 20;
  const cluster = new Cluster((origin) => (without-- <= 0 ? "" : origin === "a" ? "busy" : "silent"));
  const all = means();
  same(await sent(cluster, all), TEXT);
  same(all.news, ["waits no quorum", "goes on"]);
});

Deno.test("a refusal ends an upload at once, with the peer's message", async () => {
  const cluster = new Cluster((
    _,
    what,
  ) => (what === "part 2" ? new Refused("5 of 5 GB are used", "QuotaExceeded") : ""));
  same(await outcome(sent(cluster)), "failed: 5 of 5 GB are used");
  const before = cluster.asked.length;
  await new Promise((go) => setTimeout(go));
  same([before <= 5, cluster.asked.length], [true, before]);
});

Deno.test("an expired session pauses an upload until the user has signed in again", async () => {
  let locked = false;
  const cluster = new Cluster((_, what) => {
    if (what === "part 4") locked = true;
    return locked ? "locked" : "";
  });
  const all = means();
  const done = sent(cluster, all);
  while (!all.news.length) await new Promise((go) => setTimeout(go));
  cluster.fate = () => "";
  all.peers.unlock();
  same([await done, all.news], [TEXT, ["locked"]]);
});

Deno.test("a paused upload starts no further part until it is resumed", async () => {
  const all = means();
  const cluster = new Cluster((_, what) => {
    if (what === "part 3") all.gate.close();
    return "";
  });
  const done = sent(cluster, all);
  for (let turn = 0; turn < 5; turn += 1) await new Promise((go) => setTimeout(go));
  same(parts(cluster), 3);
  all.gate.open();
  same(await done, TEXT);
});

Deno.test("a request is aborted after four seconds of silence, unless its peer is alive", async () => {
  for (const [lives, heard_at, ends_at] of /** @type {const} */ ([[false, 0, 4], [false, 3, 6], [true, 0, 0]])) {
    let now = 0;
    let ended = 0;
    const silence = watch({
      silent_s: 4,
      alive: () => Promise.resolve(lives),
      end: () => {
        ended = now;
      },
      wait: async () => {
        now += 1;
        if (now === heard_at) silence.heard();
        if (now === 20) silence.done();
        await new Promise((go) => setTimeout(go));
      },
    });
    while (!ended && now < 20) await new Promise((go) => setTimeout(go));
    same(ended, ends_at);
  }
});

Deno.test("the part size is a multiple of a chunk, and gives fewer than 10,000 parts", () => {
  same(Math.ceil(32e12 / partSize(32e12)) < 10_000, true);
  same([partSize(1), partSize(200e9) % (4 * 2 ** 20)], [16 * 2 ** 20, 0]);
});

// --- many files

/** @param {string} path @param {string} text @returns {import("./batch.js").Entry} */
const entry = (path, text) => ({ path, file: new File([text], path), type: "text/plain" });

/** Stores forms as the API does, in `there`. @param {Cluster} cluster @param {Map<string, string>} there @param {(path: string) => Refused | null} [refuse] @returns {import("./batch.js").Carrier} */
function carrier(cluster, there, refuse = () => null) {
  /** @type {Set<string>} */
  const done = new Set();
  return {
    read: async (one) => ({
      md5: "",
      entry: one,
      bytes: new Uint8Array(await /** @type {File} */ (one.file).arrayBuffer()),
      sha256: "",
    }),
    form: (origin, files, operation) =>
      cluster.meet(origin, "form", () => {
        const taken = [];
        for (const { entry: { path }, bytes } of files) {
          const wrong = refuse(path);
          if (wrong) throw wrong;
          const id = operation + path;
          if (there.has(path) && !done.has(id)) taken.push(path);
          else {
            there.set(path, new TextDecoder().decode(bytes));
            done.add(id);
          }
        }
        return taken;
      }),
    put: () => Promise.reject(new Error("no file replaces another")),
    parts: () => cluster.transport(),
  };
}

Deno.test("a form holds at most 200 files or 8 MiB", () => {
  const sized = (/** @type {number} */ size) => /** @type {any} */ ({ path: "", file: { size } });
  const lengths = (/** @type {any[]} */ files) => [...forms(files)].map((one) => one.length);
  same(lengths(Array.from({ length: FORM_FILES + 1 }, () => sized(1))), [FORM_FILES, 1]);
  same(lengths([sized(5e6), sized(5e6), sized(LARGE), sized(1)]), [1, 1, 1, 1]);
  same(lengths([]), []);
});

Deno.test("existing names are reported as taken, but not those stored before a lost answer", async () => {
  let times = 0;
  const cluster = new Cluster((_, what) => (what === "form" && times++ === 0 ? "lost" : ""));
  const there = new Map([["old", "1"]]);
  const batch = new Batch([entry("old", "2"), entry("new", "3")], carrier(cluster, there), means(), () => {});
  await batch.run();
  same([batch.taken, batch.stored, [...there]], [["old"], ["new"], [["old", "1"], ["new", "3"]]]);
});

Deno.test("a refused file does not keep the others from being stored", async () => {
  const there = new Map();
  const files = Array.from({ length: 9 }, (_, at) => entry(`${at}`, "x"));
  const refuse = (
    /** @type {string} */ path,
  ) => (path === "5" ? new Refused("no such name", "InvalidName", false) : null);
  const batch = new Batch(files, carrier(new Cluster(), there, refuse), means(), () => {});
  await batch.run();
  same([there.size, batch.stored.length, batch.failed.map((one) => one.path), batch.taken], [8, 8, ["5"], []]);
});

Deno.test("an exceeded quota ends the whole batch", async () => {
  const files = Array.from({ length: 2_000 }, (_, at) => entry(`${at}`, ""));
  const cluster = new Cluster();
  const refuse = () => new Refused("5 of 5 GB are used", "QuotaExceeded");
  const batch = new Batch(files, carrier(cluster, new Map(), refuse), means(), () => {});
  same([await outcome(batch.run()), cluster.asked.length <= 3], ["failed: 5 of 5 GB are used", true]);
});
