import { same } from "../../core/same.test.js";
import { columnsOf } from "./bands.js";
import { movesOf, runsOf } from "./owners.js";

/** Each column as text. @param {Record<string, any>} ring */
const drawn = (ring) =>
  columnsOf(ring, movesOf(ring), new Uint8Array(ring.owners.length), [...Array(12).keys()]).map(({ copies }) =>
    copies.map(({ giver, taker }) => (giver === taker ? taker : `${giver}>${taker}`)).join(" ")
  );

Deno.test("partitions with the same owners lie side by side, and a peer keeps to its band", () => {
  same(drawn({ owners: [[1, 0], [1, 2], [0, 1], [2, 1]] }), ["0 1", "0 1", "2 1", "2 1"]);
});

Deno.test("under a code the bands show fragments, and vacant seats", () => {
  same(drawn({ owners: [[0]], holders: [[2, null, 0]] }), ["0 -1 2"]);
});

Deno.test("a copy shows its giver until it is fetched, also after the joint epoch", () => {
  for (const field of ["before", "former"]) {
    same(drawn({ owners: [[0, 2], [2, 0]], [field]: [[0, 1], [0, 1]], pending: btoa("\x01") }), ["0 2", "0 1>2"]);
  }
});

Deno.test("with many sets of owners, all copies of a peer form one arc", () => {
  const owners = Array.from({ length: 132 }, (_, at) => [at % 12, (at % 12 + 1 + at % 11) % 12]);
  same(runsOf(drawn({ owners })), Array.from({ length: 12 }, (_, peer) => [22 * peer, 22 * peer + 22]));
});
