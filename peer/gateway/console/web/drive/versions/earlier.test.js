/** The older versions of a file that was renamed, without a browser. */

import { olderVersions } from "./earlier.js";

/** A version whose id is its age, too. @param {string} key @param {number} time @param {object} [more] */
const row = (key, time, more = {}) => ({ key, version: String(time), modified: new Date(time).toISOString(), ...more });
const from = (/** @type {[string, number][]} */ ...names) => ({
  moved_from: names.map(([key, time]) => ({ bucket: "box", key, version: String(time) })),
});
const MOVED = { marker: true, moved: true };

/** @param {ReturnType<typeof row>[]} rows In the order of a listing. @param {string} key @param {string} wanted */
async function expect(rows, key, wanted, most = 50) {
  /** @type {import("./earlier.js").List} */
  const list = (name, limit) =>
    Promise.resolve(
      rows.filter((one) => one.key.startsWith(name.key))
        .filter((one) => !name.version || one.key !== name.key || Number(one.version) < Number(name.version))
        .slice(0, limit),
    );
  const { versions, more } = await olderVersions("box", key, list, most);
  const seen = versions.map((one) => one.key + one.version).join(" ") + (more ? " …" : "");
  if (seen !== wanted) throw new Error(`${seen} is not ${wanted}`);
}

Deno.test("versions are followed through several names, and not into a file that has taken an old name", async () => {
  const rows = [
    ...[row("a", 9, { latest: true }), row("a", 4, MOVED), row("a", 1), row("ab", 1)],
    ...[row("b", 7, MOVED), row("b", 3, from(["a", 2]))],
    row("c", 6, { latest: true, ...from(["b", 5]) }),
  ];
  await expect(rows, "c", "b3 a1");
  await expect(rows, "c", "b3 …", 1);
  await expect(rows, "a", "");
});

Deno.test("a file does not take the versions of a name that it has passed through", async () => {
  const moved_from = [{ ...from(["b", 4]).moved_from[0], has_older: false }, ...from(["a", 3]).moved_from];
  const rows = [row("a", 7, { latest: true, moved_from }), row("a", 5, MOVED), row("a", 2)];
  rows.push(row("b", 9, { latest: true }), row("b", 8, { ...MOVED, passed: true }), row("b", 1));
  await expect(rows, "a", "a2");
  await expect(rows, "b", "b1");
});

Deno.test("a file that was renamed there and back has each of its versions once", async () => {
  const rows = [row("a", 5, { latest: true, ...from(["b", 3], ["a", 2]) }), row("a", 4, MOVED), row("a", 1)];
  await expect(rows, "a", "a1");
});
