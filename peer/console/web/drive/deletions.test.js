import { Deletions } from "./deletions.js";

/** @param {string} key @param {string} version @param {"marker" | "moved" | ""} [kind] */
const version = (key, version, kind = "") => ({
  key,
  version,
  marker: kind !== "",
  moved: kind === "moved",
  modified: `2026-12-0${version}T00:00:00Z`,
});
const told = (/** @type {import("./deletions.js").Deletion[]} */ found) =>
  found.map((one) => `${one.key}:${one.markers}@${new Date(one.modified).getUTCDate()}`).join(" ");

Deno.test("only files that can be restored are listed as deleted, not the old names of moved files", () => {
  const all = [
    version("back", "3"),
    version("back", "2", "marker"),
    version("back", "1"),
    version("gone", "2", "marker"),
    version("gone", "1"),
    version("moved", "2", "moved"),
    version("moved", "1"),
    version("moved, then deleted", "3", "marker"),
    version("moved, then deleted", "2", "moved"),
    version("moved, then deleted", "1"),
    version("never there", "1", "marker"),
    version("new one under an old name", "4", "marker"),
    version("new one under an old name", "3"),
    version("new one under an old name", "2", "moved"),
    version("new one under an old name", "1"),
    version("twice", "3", "marker"),
    version("twice", "2", "marker"),
    version("twice", "1"),
  ];
  const wanted = "gone:2@2 new one under an old name:4@4 twice:3,2@2";
  for (const size of [1, 2, 5, all.length]) {
    const deletions = new Deletions();
    const found = [];
    for (let at = 0; at < all.length; at += size) found.push(...deletions.take(all.slice(at, at + size)));
    if (told(found) !== wanted) throw new Error(`pages of ${size}: ${told(found)}`);
  }
});
