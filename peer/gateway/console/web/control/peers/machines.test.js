import { same } from "../../core/same.test.js";
import { byMachine, folded } from "../log/folding.js";
import { grouped, whole } from "./machines.js";

/** @param {string} zone @param {number} number */
const peer = (zone, number, word = "alive") => ({
  id: `${zone}-${number}`,
  name: `${zone}-${number}`,
  zone,
  disk: { path: `/d${number}` },
  used_bytes: word === "alive" ? 5 : null,
  standing: { word, look: word === "alive" ? "fine" : "act" },
});
const PEERS = [peer("a", 10), peer("a", 2), peer("b", 1), peer("c", 1), peer("c", 2, "disk failed")];
const A = { name: "a", word: "alive", look: "fine", other_disks: [] };
const MACHINES = [A, { ...A, name: "b" }, {
  name: "c",
  word: "1 of 2 down",
  look: "mind",
  other_disks: [{ path: "/d3", word: "not mounted", look: "mind" }],
}];

Deno.test("disks follow their machine by path, and a machine with one disk is one row", () =>
  same(grouped(MACHINES, PEERS).map((row) => row.id), [
    "machine:a",
    "a-2",
    "a-10",
    "b-1",
    "machine:c",
    "c-1",
    "c-2",
    "c:/d3",
  ]));

Deno.test("in brief, trouble comes first, and disks that are well are left out", () =>
  same(grouped(MACHINES, PEERS, true).map((row) => row.id), ["machine:c", "c-2", "c:/d3", "machine:a", "b-1"]));

Deno.test("a machine sums what its peers report, and a figure that none reports is not zero", () =>
  same([whole(A, PEERS).used_bytes, whole(A, PEERS).all], [10, null]));

Deno.test("a command names a machine in full only if a peer has its name", () =>
  same([whole(A, PEERS).typed, whole(A, [...PEERS, { name: "a" }]).typed], ["a", "machine:a"]));

Deno.test("the deaths of a machine's peers are one event, and a second death of one of them is another", () => {
  const entries = ["a-2", "b-1", "a-10", "a-2"].map((name, at) => ({
    id: String(at),
    time: new Date(at * 1000).toISOString(),
    node: { name: "c-1" },
    code: "peer_dead",
    message: `${name} is dead`,
    about: [name],
  })).reverse();
  const events = byMachine(folded(entries), new Map(PEERS.map((one) => [one.name, one.zone])));
  same(events.map((one) => one.message), ["a-2 is dead", "b-1 is dead", "2 peers of a are dead"]);
});
