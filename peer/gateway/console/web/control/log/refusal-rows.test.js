import { same } from "../../core/same.test.js";
import { MAX_ROWS, withLines } from "./refusal-rows.js";

/** @param {string} address @param {string} key */
const line = (address, key) => ({ address, key, error: "AccessDenied", cause: `may not write '${key}'` });

Deno.test("repeats share a row, which shows the newest and comes first", () => {
  const rows = withLines(withLines([], [line("noisy", "a"), line("quiet", "b")]), [line("noisy", "c")]);
  same(rows.map((row) => [row.line.key, row.more]), [["c", 1], ["b", 0]]);
});

Deno.test("the rows are bounded", () => {
  same(withLines([], Array.from({ length: 1000 }, (_, at) => line(String(at), "a"))).length, MAX_ROWS);
});
