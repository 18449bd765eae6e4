/** When a change of the ring can be undone: `deno test`. */

import { allActive, canUndo } from "./undoing.js";

/** @param {number} number */
const epoch = (number, kind = "final", generation = 0) => ({ generation, number, kind });

Deno.test("a change can be undone until the next one, and a removal only while its data moves", () => {
  const cases = /** @type {const} */ ([
    ["joint", false, "4 5 6"],
    ["joint", true, "4 5"],
    ["final", false, "4 5"],
    ["final", true, ""],
  ]);
  for (const [kind, leaves, wanted] of cases) {
    const found = [4, 5, 6, 7].filter((now) => canUndo(epoch(5, kind), epoch(now), leaves)).join(" ");
    if (found !== wanted) throw new Error(`${kind}, ${leaves}: ${found}`);
  }
  if (canUndo(epoch(5), epoch(1, "final", 1), false)) throw new Error("an override is a further change");
});

Deno.test("undrain does not restore a machine with a drained disk", () => {
  const [active, drained] = [{ ring: "active" }, { ring: "drained" }];
  if (!allActive(active) || allActive({ ...active, peers: [active, drained] })) throw new Error("wrong");
});
