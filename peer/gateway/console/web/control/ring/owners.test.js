import { same } from "../../core/same.test.js";
import { asReceived, movesOf } from "./owners.js";

const members = ["a", "b", "c"].map((id) => ({ id, name: id }));
const owners = [[0, 2], [2, 1], [1, 0]];
const old = [[0, 1], [0, 1], [0, 1]];

Deno.test("taking copies from a dead peer is not drawn as a mere move", () => {
  const ring = { members, owners, former: old };
  for (const state of ["alive", "dead"]) {
    const nodes = members.map(({ id }) => ({ id, state: id === "b" ? state : "alive", whole: id !== "c" }));
    same(asReceived(ring, movesOf(ring), nodes).map((node) => node.whole), [true, true, state === "alive"]);
  }
});

Deno.test("owners that catch up do not hide a move, but one that cannot write stands out", () => {
  const drawn = (/** @type {number[][]} */ former, /** @type {string[]} */ flags) => {
    const ring = { members, owners, former };
    const nodes = members.map(({ id }) => ({ id, state: "alive", whole: false, flags: id === "b" ? flags : [] }));
    return asReceived(ring, movesOf(ring), nodes).map((node) => node.whole);
  };
  same(drawn(old, ["blocked"]), [true, true, true]);
  same(drawn(old, ["read-only"]), [true, false, false]);
  same(drawn(old, ["slow"]), [true, false, false]);
  same(drawn(owners, []), [false, false, false]);
});
