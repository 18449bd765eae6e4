import { same } from "../../core/same.test.js";
import { columnsOf, rowsOf } from "./opinions.js";

/** @param {number} count @param {Record<string, Record<string, string> | null>} believes
 * @param {Record<string, string>} [gone] The members that most do not believe alive. */
function views(count, believes, gone = {}) {
  const members = Array.from({ length: count }, (_, at) => ({ id: String(at), name: `peer-${at}` }));
  return {
    members,
    opinion: { usual: Object.fromEntries(members.map((one) => [one.id, gone[one.id] ?? "alive"])) },
    views: members.map((one) => {
      const held = believes[one.id];
      return { ...one, answers: held !== null, believes: held === undefined ? {} : held };
    }),
  };
}

Deno.test("peers that disagree with the majority are listed first", () => {
  const told = views(5, { 3: { 1: "dead" }, 4: null });
  const rows = rowsOf(told, 12);
  same(rows.map((row) => row.views[0]?.id), ["3", "4", "0", "1", "2"]);
  same([...(rows[0]?.odd ?? [])], ["1"]);
  same(columnsOf(told, 12).length, 5);
});

Deno.test("of a hundred peers, those that agree share a row, and only disputed ones get a column", () => {
  /** @type {Record<string, Record<string, string> | null>} */
  const believes = {};
  for (let at = 0; at < 100; at += 1) believes[at] = { 7: "dead" };
  believes[7] = null;
  believes[50] = {};
  const told = views(100, believes, { 7: "dead" });
  same(rowsOf(told, 12).map((row) => row.views.length), [1, 1, 98]);
  same(columnsOf(told, 12).map((/** @type {any} */ one) => one.id), ["7"]);
});
