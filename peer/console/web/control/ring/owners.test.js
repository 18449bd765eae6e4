import { same } from "../../core/same.test.js";
import { asReceived, movesOf, NOBODY, runsOf, shownOwners, sliced } from "./owners.js";

const members = ["a", "b", "c"].map((id) => ({ id, name: id }));
const owners = [[0, 2], [2, 1], [1, 0]];
const old = [[0, 1], [0, 1], [0, 1]];

Deno.test("the ring shows first owners, or all copies and fragments of the selected peer", () => {
  same(shownOwners({ owners }, [], NOBODY), [0, 2, 1]);
  same(shownOwners({ owners }, [], 2), [2, 2, NOBODY]);
  same(shownOwners({ owners, holders: [[0], [null], [2]] }, [], 2), [2, 2, 2]);
  same([...runsOf([4, 4, 0, 4])], [[4, [[0, 2], [3, 4]]], [0, [[2, 3]]]]);
});

Deno.test("a partition that moves shows its old owner until it is fetched, also after the joint epoch", () => {
  for (const field of ["before", "former"]) {
    const ring = { owners, [field]: old, pending: btoa("\x01") };
    same(shownOwners(ring, movesOf(ring), NOBODY), [1, 2, NOBODY]);
  }
});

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

Deno.test("equal givers get equally many visible slices, and what stays gets no colour", () => {
  const mixed = Array.from({ length: 4096 }, (_, at) => at % 3);
  same([...runsOf(sliced(mixed)).values()].map((runs) => runs.length), [86, 85, 85]);
  same(sliced(mixed.with(0, NOBODY).with(3, NOBODY)).slice(0, 5), [NOBODY, 1, 1, NOBODY, 1]);
});
