import { same } from "../../core/same.test.js";
import { Deletions, holds, isFolder } from "./deletions.js";
import { Pasts } from "../versions/pasts.js";
import { Tally } from "../storage/tally.js";

/** Versions, the newest first: `f` is a file of 10 bytes, `d` a marker, `m` a move's marker; `p` and `r` those of a file
 * that passed through, and left by a rename or a rewind; then its second, and after a colon its batch. @param {Record<string, string>} keys */
const versions = (keys) =>
  Object.entries(keys).flatMap(([key, all]) =>
    all.split(" ").map((version) => ({
      key,
      version,
      marker: version[0] !== "f",
      moved: /^[mp]/.test(version),
      passed: /^[pr]/.test(version),
      batch: version.split(":")[1],
      size: version[0] === "f" ? 10 : 0,
      modified: new Date(1000 * parseInt(version.slice(1))).toISOString(),
    }))
  );
const pastsOf = (/** @type {Record<string, string>} */ keys) => new Pasts().take(versions(keys), true);

/** @param {Record<string, string>} keys */
function entries(keys) {
  const [deletions, pasts] = [new Deletions(), pastsOf(keys)];
  for (const one of pasts) deletions.take(one);
  for (const past of pasts.filter((one) => one.deleted.count)) {
    same([past.key, deletions.list.filter((one) => holds(one, past)).length], [past.key, 1]);
  }
  return deletions.list.map((one) => `${isFolder(one) ? "folder " : ""}${one.key} ${one.files}`).sort();
}

const MIXED = {
  "back": "f3 d2 f1",
  "gone": "d4 f3 d2 f1",
  "moved": "m2 f1",
  "moved, then deleted": "d3 m2 f1",
  "never there": "d1",
  "new under a former name": "d4 f3 m2 f1",
  "renamed over a deletion": "m4 d2 f1",
  "twice": "d3 d2 f1",
};

Deno.test("a version is the file, a deleted file, or old; what a moved file has left is old", () => {
  const all = versions(MIXED);
  for (const size of [1, 2, 5, all.length]) {
    const pasts = new Pasts();
    const found = [];
    for (let at = 0; at < all.length; at += size) found.push(...pasts.take(all.slice(at, at + size), false));
    found.push(...pasts.take([], true));
    same(found.map((one) => one.old.count), [1, 0, 1, 1, 0, 1, 1, 0]);
    same(
      found.filter((one) => one.deleted.count).map((one) => `${one.key}: ${one.markers} ${one.hiding} @${one.at}`),
      ["gone: d4,d2 1 @4000", "new under a former name: d4 1 @4000", "twice: d3,d2 2 @2000"],
    );
  }
});

Deno.test("a file that has passed through a name leaves the earlier one deleted, and keeps its marker", () => {
  const keys = { a: "p4 d2 f1", b: "p4 f1", c: "r4 f3 d2 f1", d: "p4 m2 f1", e: "d6 f5 p4 f1", f: "p4" };
  same(
    pastsOf(keys).map((one) => `${one.last?.version} ${one.old.count} [${one.markers}] ${one.covered}`),
    [
      "f1 0 [d2] true",
      "f1 0 [] true",
      "f1 1 [d2] true",
      "undefined 1 [] true",
      "f5 0 [d6] false",
      "undefined 0 [] true",
    ],
  );
});

Deno.test("a folder that the page deleted is one entry, however long that took, without earlier deletions", () => {
  same(
    entries({
      "Docs/Taxes/2025/final": "d500:1.b f1",
      "Docs/Taxes/draft": "d9:2.a f1",
      "Docs/a": "d10:1.b f1",
      "Docs/new": "f600",
      "Docs/old": "d9 f1",
      "Only/deep/one": "d9:1.c f1",
      "a//b": "d9:2.d f1",
    }),
    ["Docs/old 1", "folder Docs/ 2", "folder Docs/Taxes/ 1", "folder Only/ 1", "folder a// 1"],
  );
});

Deno.test("deletions of other clients belong together if they follow each other", () => {
  same(
    entries({
      "A/1": "d20 f1",
      "A/2": "d26 f1",
      "A/earlier": "d9 f1",
      "A/x/3": "d23 f1",
      "AB/0": "f1",
      "AB/1": "d20 f1",
      "AB/2": "d20 f1",
      "C/1": "d20 f1",
      "C/2": "d20 f1",
      "C/3": "f1",
      "x": "d20 f1",
      "y": "d20 f1",
    }),
    ["A/earlier 1", "AB/ 2", "C/ 2", "folder A/ 3", "x 1", "y 1"],
  );
});

Deno.test("lists stay bounded and keep the last and the largest, while the sums stay exact", () => {
  const keys = Array.from({ length: 5000 }, (_, at) => [`${10_000 + at}/a`, `d${(at * 7919) % 5000} f0`]);
  const [deletions, tally] = [new Deletions(), new Tally("")];
  const drive = /** @type {import("../drives/drives.js").Drive} */ ({ name: "d" });
  for (const one of pastsOf({ "0/large": "f3 f2 f1", ...Object.fromEntries(keys) })) {
    deletions.take(one);
    tally.take(drive, one);
  }
  same([deletions.list.length <= 2000, deletions.list.filter((one) => one.to >= 4_000_000).length], [true, 1000]);
  same([deletions.sum, tally.bytes, tally.folders.length <= 2000], [{ files: 5000, bytes: 50_000 }, 50_030, true]);
  same(tally.folders[0], { drive, key: "0/", bytes: 30, files: 10, old: 20, deleted: 0, uploads: 0 });
});
