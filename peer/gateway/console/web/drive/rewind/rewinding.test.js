/** The preview of a rewind. */

import { Sum } from "./rewinding.js";

/** @typedef {import("./rewinding.js").Change} Change */

/** @param {Change["change"]} change @param {string} key @param {string} [other] @returns {Change} */
const one = (change, key, other) => ({
  bucket: "b",
  key,
  change,
  size: 1,
  renamed: other ? { bucket: "b", key: other } : null,
});

/** @param {Change[]} changes @param {string[]} wanted The button, then each kind with its lines. */
function check(changes, wanted) {
  const sum = new Sum({ bucket: "b", prefix: "" });
  for (const change of changes) sum.add({ as_of: "", changes: [change], looked: 1, warnings: [], next: null });
  const kinds = sum.told().map(({ words, named, rest }) => `${words}: ${named.map((row) => row.key)} +${rest}`);
  if ([sum.does(), ...kinds].join("|") !== wanted.join("|")) throw new Error([sum.does(), ...kinds].join("|"));
}

const NAMES = Array.from({ length: 70 }, (_, at) => (at % 2 ? `${at}.jpg` : `sub/${at}.jpg`));
const GOING = NAMES.map((name) => one("goes", `New/${name}`, `Old/${name}`));
const RETURNING = NAMES.map((name) => one("returns", `Old/${name}`, `New/${name}`));

Deno.test("a renamed folder is one line, and its files count once", () => {
  check([...GOING, ...RETURNING], ["Restore 70 files", "70 files get their old names back (70 B): New/ +0"]);
  check([one("goes", "b/x", "a/x"), one("returns", "a/x", "b/x")], [
    "Restore 1 file",
    "1 file gets its old name back (1 B): b/x +0",
  ]);
});

Deno.test("files that also stay under their new names are not said to be renamed", () => {
  check([...GOING.slice(1), ...RETURNING], [
    "Restore 70 files, remove 69 files",
    "70 files come back (70 B): Old/ +0",
    "69 files go (69 B): New/ +0",
  ]);
});

Deno.test("the button says so if files only go", () => {
  check([one("goes", "a")], ["Remove 1 file", "1 file goes (1 B): a +0"]);
});
