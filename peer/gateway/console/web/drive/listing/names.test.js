/** The order of names while they come, without a browser. */

import { same } from "../../core/same.test.js";
import { checked, folderAround, Names } from "./names.js";

/** @param {string} name @param {number} size @returns {import("./names.js").Entry} */
const file = (name, size) => ({
  name,
  key: name,
  folder: name.endsWith("/"),
  kind: "file",
  shown: "",
  size,
  modified: size,
  type: "",
  etag: "",
});
const told = (/** @type {Names} */ names) => names.all.map((one) => one.name).join(" ");

Deno.test("folders come first and numbers sort by value, in whatever order names arrive", () => {
  const names = new Names({ by: "name", down: false });
  names.add([file("b10", 3), file("z/", 0), file("a", 9)]);
  names.add([file("B9", 1), file("y/", 0), file("Ä", 3)]);
  same(told(names), "y/ z/ a Ä B9 b10");
  names.sort({ by: "name", down: true });
  same(told(names), "z/ y/ b10 B9 Ä a");
  names.sort({ by: "size", down: true });
  same(told(names), "y/ z/ a Ä b10 B9");
  names.add([file("c", 5), file("0", 3)]);
  same(told(names), "y/ z/ a c 0 Ä b10 B9");
  names.drop(new Set(["a", "z/"]));
  same(told(names), "y/ c 0 Ä b10 B9");
});

Deno.test("100,000 names that are added page by page end up sorted", () => {
  const all = Array.from({ length: 100_000 }, (_, at) => file(`frame-${at}.jpg`, (at * 7919) % 100_003));
  all.sort((a, b) => (a.key < b.key ? -1 : 1)); // as peers list them: 10 before 2
  const names = new Names({ by: "size", down: false });
  for (let at = 0; at < all.length; at += 1_000) {
    names.add(all.slice(at, at + 1_000));
    same(names.all.length, at + 1_000);
  }
  const sizes = names.all.map((one) => one.size);
  same(sizes.every((size, at) => !at || size >= /** @type {number} */ (sizes[at - 1])), true);
  names.sort({ by: "name", down: false });
  same(names.all.every((one, at) => one.name === `frame-${at}.jpg`), true);
});

Deno.test("the parent folder is found for any key, also with empty segments", () => {
  const around = ["a", "a/b", "a/b/", "a//", "/", "/x", "a/ä b/c"].map(folderAround);
  same(around.join(), ",a/,a/,a/,,/,a/ä b/");
});

Deno.test("a name that is empty, has a slash, or is . or .. is refused", () => {
  same([" a ", "...", ".b", "ä?#%"].map(checked).join(), "a,...,.b,ä?#%");
  for (const typed of ["", " ", "a/b", ".", " .. "]) {
    let refused = false;
    try {
      checked(typed);
    } catch {
      refused = true;
    }
    if (!refused) throw new Error(`${JSON.stringify(typed)} was accepted`);
  }
});
