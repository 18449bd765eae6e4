/** The chart of the last hour, without a browser: `deno test`. */

import { same } from "../../core/same.test.js";
import { causes, decades, extended, marks, newest, placed, roundUp, runs, spanOf, ticks } from "./hour.js";

const START = Date.parse("2026-12-24T13:00:00Z");
const MINUTE = 60_000;

/** A sample so many seconds after the start. @param {number} at_s @param {number | null} [p99_ms] */
function sample(at_s, p99_ms = 10) {
  const latency = { per_second: 1, p50_ms: p99_ms, p99_ms };
  return {
    time: new Date(START + at_s * 1000).toISOString(),
    peers: 3,
    requests: at_s,
    errors: 0,
    get: latency,
    put: latency,
  };
}

/** An event so many minutes after the start. @param {number} at @param {string} code @param {string[]} about */
const event = (at, code, ...about) => ({ at: START + at * MINUTE, code, about, names: ["peer-9"] });

Deno.test("a new sample takes the place of one that is an hour old", () => {
  const all = [sample(0), sample(10), sample(3600)];
  same(extended(all, sample(3610)).map((one) => one.requests), [3600, 3610]);
  same(extended(all, sample(3600)).length, 2);
});

Deno.test("the last latency stays visible during a short pause between requests", () => {
  same(newest([sample(0, 7), sample(10, null), sample(20, null)], "get"), 7);
  same(newest([sample(0, 7), sample(60, null)], "get"), null);
});

Deno.test("a young cluster fills the chart, and an old one shows an hour", () => {
  same([[0], [0, 300], [0, 700], [0, 3590]].map((some) => spanOf(some.map((at) => sample(at))) / MINUTE), [
    10,
    10,
    30,
    60,
  ]);
});

Deno.test("times without samples are gaps in the chart", () => {
  same(runs([0, 10, 20, 60, 100, 110].map((at) => sample(at)), 10_000).map((run) => run.length), [3, 1, 2]);
});

Deno.test("the chart marks deaths, returns, full disks and ring changes, and no other events", () => {
  const events = [
    event(9, "disk_full"),
    event(8, "verdict_degraded"),
    event(7, "ring_final"),
    event(6, "ring_joint", "peer-4 joins", "peer-1 is draining"),
    event(5.1, "peer_restarted", "peer-2"),
    event(5, "peer_alive", "peer-2"),
    event(4, "peer_dead", "peer-2"),
    event(1, "peer_dead", "peer-3"),
  ];
  same(
    causes(events, START + 2 * MINUTE).map((one) => [(one.at - START) / MINUTE, one.look, one.text]),
    [[4, "act", "peer-2 dead"], [5, "fine", "peer-2 back"], [6, "mind", "peer-4 joins"], [9, "act", "peer-9 full"]],
  );
});

Deno.test("near events share one mark on the chart, and labels never overlap", () => {
  const many = Array.from(
    { length: 300 },
    (_, at) => ({ at: at * 2, look: at % 50 ? "fine" : "act", text: `peer-${at}` }),
  );
  const found = placed(marks(many, (at) => at), 600);
  same(found.reduce((sum, mark) => sum + mark.causes.length, 0), 300);
  same(found.every((mark, at) => !at || mark.x - /** @type {any} */ (found[at - 1]).x >= 9), true);
  const words = found.filter((mark) => mark.label).map((mark) => {
    const long = mark.text.length * 7;
    return mark.label === "end" ? [mark.x - long, mark.x] : [mark.x, mark.x + long];
  }).sort((a, b) => Number(a[0]) - Number(b[0]));
  same(words.length > 3, true);
  same(words.every(([from], at) => !at || Number(from) >= Number(words[at - 1]?.[1])), true);
  same(found.filter((mark) => mark.look === "act").some((mark) => mark.label), true);
});

Deno.test("axes cover their values, and ticks fall on round times", () => {
  same([0, 0.4, 1, 7, 38, 51, 1608].map(roundUp), [1, 1, 1, 10, 50, 100, 2000]);
  same([decades([sample(0, 3), sample(1, 140)]), decades([sample(0, null)]), decades([sample(0, 10)])], [
    [0, 3],
    [0, 1],
    [1, 2],
  ]);
  same(ticks(START + 1000, START + 60 * MINUTE, 5).map((at) => (at - START) / MINUTE), [15, 30, 45, 60]);
});
