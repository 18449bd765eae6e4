import { same } from "../../core/same.test.js";
import { DEGRADED, FULL, missing, MOVED, moved, MOVING, ranked, UNAVAILABLE } from "./partitions.js";

const members = ["a", "b", "c", "d"].map((id) => ({ id, name: id }));
/** @param {Record<string, string>} [states] */
const nodes = (states = {}) =>
  members.map((one) => ({ ...one, state: states[one.id] ?? "alive", whole: !states[one.id] }));
const owners = [[0, 1, 2], [1, 2, 3], [2, 3, 0], [3, 0, 1]];

Deno.test("the worst partitions come first, and no copy of a dead peer counts", () => {
  same(ranked({ members, owners }, nodes()).runs, [{ kind: FULL, seats: false, live: 3, up: 3, count: 4 }]);
  const one = ranked({ members, owners }, nodes({ a: "dead" }));
  same(one.runs, [{ kind: DEGRADED, seats: false, live: 2, up: 2, count: 3 }, {
    kind: FULL,
    seats: false,
    live: 3,
    up: 3,
    count: 1,
  }]);
  same([...one.kinds], [DEGRADED, FULL, DEGRADED, DEGRADED]);
  const two = ranked({ members, owners }, nodes({ a: "dead", b: "dead" }));
  same(two.runs, [{ kind: UNAVAILABLE, seats: false, live: 1, up: 1, count: 2 }, {
    kind: DEGRADED,
    seats: false,
    live: 2,
    up: 2,
    count: 2,
  }]);
  same(missing({ members, owners }, nodes({ b: "dead" })).map((/** @type {any} */ one) => [one.peer.id, one.count]), [[
    "b",
    3,
  ]]);
});

Deno.test("during a ring change the worse of old and new owners counts, and moved partitions are counted", () => {
  const before = [[0, 1, 2], [1, 2, 3], [2, 3, 0], [3, 0, 2]];
  const ring = { members, owners, before, pending: btoa(String.fromCharCode(0b0100)) };
  same(ranked(ring, nodes()).runs.map((one) => [one.kind, one.count]), [[MOVING, 1], [MOVED, 1], [FULL, 2]]);
  same(moved(ring), { all: 2, done: 1 });
  same(moved({ members, owners }), null);
  same(moved({ ...ring, before: owners.map((row) => row.slice(0, 2)) }), { all: 4, done: 3 });
  same(ranked(ring, nodes({ c: "dead" })).runs.map((one) => [one.kind, one.count]), [[DEGRADED, 4]]);
});

Deno.test("under a code a partition also needs its holders, and a vacant seat counts as a dead one", () => {
  const ring = { members, owners, code: "3+1", holders: owners.map((_, at) => [0, 1, 2, at ? 3 : null]) };
  same(ranked(ring, nodes()).runs, [{ kind: DEGRADED, seats: true, live: 3, up: 3, count: 1 }, {
    kind: FULL,
    seats: false,
    live: 3,
    up: 3,
    count: 3,
  }]);
  const dead = nodes({ a: "dead" });
  same(ranked(ring, dead).runs, [{ kind: UNAVAILABLE, seats: true, live: 2, up: 2, count: 1 }, {
    kind: DEGRADED,
    seats: true,
    live: 3,
    up: 3,
    count: 3,
  }]);
  same(missing(ring, dead)[0].count, 4);
});

Deno.test("owners that catch up are counted as up, and listed after dead ones", () => {
  const behind = nodes({ a: "alive", b: "alive", c: "alive", d: "dead" });
  same(ranked({ members, owners }, behind).runs.map((run) => [run.live, run.up, run.count]), [[0, 2, 3], [0, 3, 1]]);
  same(missing({ members, owners }, behind)[0].peer.id, "d");
});
