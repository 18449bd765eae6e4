/** Reading a long folder while peers fail, without a browser. */

import { same } from "../../core/same.test.js";
import { Reading } from "./reading.js";

const ORDER = /** @type {const} */ ({ by: "name", down: false });
/** @param {string} name @returns {import("./names.js").Entry} */
const file = (name) => ({
  name,
  key: name,
  folder: false,
  kind: "file",
  shown: "",
  size: 1,
  modified: 1,
  type: "",
  etag: "",
});

/** A folder of `names` in pages of two. `fails`: errors by the number of the request.
 * @param {string[]} names @param {Record<number, Error>} [fails] */
function folder(names, fails = {}) {
  /** @type {string[]} */
  const asked = [];
  /** @type {import("./reading.js").Read} */
  const read = async (after) => {
    asked.push(after);
    const error = fails[asked.length];
    if (error) throw error;
    const found = names.filter((one) => one > after).slice(0, 2);
    const last = found.at(-1) ?? "";
    return { entries: found.map(file), next: names.some((one) => one > last) ? last : "", looked: found.length };
  };
  return { asked, read };
}
const at_once = { pause: async () => {} };
const shown = (/** @type {Reading} */ reading) => reading.state.value.entries.map((one) => one.name).join("");

Deno.test("a listing resumes at the same page after no peer answered for a while", async () => {
  const { asked, read } = folder([..."abcde"], { 2: new Error("no peer answers"), 3: new Error("no peer answers") });
  const waits = /** @type {string[]} */ ([]);
  const reading = new Reading(read, ORDER, {
    pause: async () => void waits.push(`${reading.state.value.waits}: ${shown(reading)}`),
  });
  await reading.done;
  same(asked, ["", "b", "b", "b", "d"]);
  same(waits, ["no peer answers: ab", "no peer answers: ab"]);
  same([shown(reading), reading.state.value.busy, reading.state.value.waits], ["abcde", false, ""]);
});

Deno.test("a refused listing shows the error and is not retried", async () => {
  const { asked, read } = folder(["a"], { 1: Object.assign(new Error("There is no such drive"), { status: 404 }) });
  const reading = new Reading(read, ORDER, at_once);
  await reading.done;
  same([asked.length, reading.state.value.refused, reading.state.value.busy], [1, "There is no such drive", false]);
});

Deno.test("a change shows at once, stays while its work goes on, and is taken back if that fails", async () => {
  const names = ["a", "b", "c"];
  const { read } = folder(names);
  const reading = new Reading(read, ORDER, at_once);
  await reading.done;
  let fail = () => {};
  const work = new Promise((_, failed) => {
    fail = () => failed(new Error("refused"));
  });
  reading.change({ gone: ["b"], come: [file("d")] }, work);
  same(shown(reading), "acd");
  reading.again();
  await reading.done;
  same(shown(reading), "acd");
  fail();
  await work.catch(() => {});
  same(shown(reading), "abc");
  await reading.done;
  same(shown(reading), "abc");
});

Deno.test("a listing stops at its limit and is marked as cut", async () => {
  const reading = new Reading(folder([..."abcdef"]).read, ORDER, { ...at_once, most: 4 });
  await reading.done;
  same([shown(reading), reading.state.value.cut], ["abcd", true]);
});
