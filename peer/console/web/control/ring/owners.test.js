import { same } from "../../core/same.test.js";
import { asReceived, movesOf, NOBODY, runsOf, shownOwners } from "./owners.js";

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

Deno.test("a move hides neither what the giver lacks, nor what the taker lacks of its earlier partitions", () => {
  const drawn = (/** @type {number[][]} */ former, /** @type {string} */ lacking) => {
    const ring = { members, owners, former };
    const nodes = members.map(({ id }) => ({ id, state: "alive", whole: !lacking.includes(id) }));
    return asReceived(ring, movesOf(ring), nodes).map((node) => node.whole);
  };
  same(drawn(old, "bc"), [true, false, false]);
  same(drawn([[0, 2], [0, 1], [0, 1]], "c"), [true, true, false]);
});
