/** Keys and clicks in a list of files, without a browser. */

import { same } from "../../core/same.test.js";
import { Selection } from "./selection.js";

/** @param {string} names */
const files = (names) =>
  names.split(" ").map((name) => /** @type {import("../listing/names.js").Entry} */ ({
    name,
    key: name,
    folder: false,
    kind: "file",
    shown: "",
    size: 1,
    modified: 1,
    type: "",
    etag: "",
  }));
const told = (/** @type {Selection} */ one) => `${one.current.value}: ${one.all.map((each) => each.name).join(" ")}`;

Deno.test("arrows, Shift, Control and Space select as in a file manager", () => {
  const selection = new Selection();
  selection.fill(files("a b c d e"));
  selection.go(1);
  same(told(selection), "b: b");
  selection.go(3, { shift: true });
  same(told(selection), "d: b c d");
  selection.go(0, { shift: true });
  same(told(selection), "a: a b");
  selection.go(4, { control: true });
  same(told(selection), "e: a b");
  selection.toggle(selection.at);
  same(told(selection), "e: a b e");
  selection.go(99);
  same(told(selection), "e: e");
});

Deno.test("the selection is kept while names are added, and loses those that are removed", () => {
  const selection = new Selection();
  selection.fill(files("b d"));
  selection.go(1);
  selection.fill(files("a b c d e"));
  same(told(selection), "d: d");
  selection.go(4, { shift: true });
  same(told(selection), "e: d e");
  selection.fill(files("a b c"));
  same(told(selection), "c: ");
});

Deno.test("after End the selection follows the last name while more are loaded", () => {
  const selection = new Selection();
  selection.fill(files("a b"));
  selection.end();
  selection.fill(files("a b c d"));
  same(told(selection), "d: d");
  selection.go(0);
  selection.fill(files("a b c d e"));
  same(told(selection), "a: a");
});

Deno.test("typing selects the name that begins so, and repeating a letter selects the next", () => {
  const selection = new Selection();
  selection.fill(files("Anna anton bert"));
  selection.go(2);
  selection.type("a", 0);
  same(told(selection), "Anna: Anna");
  selection.type("a", 100);
  same(told(selection), "anton: anton");
  selection.type("a", 2_000);
  selection.type("n", 2_100);
  selection.type("t", 2_200);
  same(told(selection), "anton: anton");
});
