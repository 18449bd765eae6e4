import { same } from "../../core/same.test.js";
import { folded, isWanted, told } from "./folding.js";

/** @param {number} second @param {string} name @param {string} message @param {string} [level] */
const entry = (second, name, message, level = "info") => ({
  id: `${name}-${second}`,
  time: new Date(Date.UTC(2026, 0, 1, 0, 0, second)).toISOString(),
  node: { id: name, name },
  level,
  kind: "membership",
  code: "peer_dead",
  message,
  about: [],
});

Deno.test("an event that several peers report is one line, at the time of the first report", () => {
  const all = [
    entry(200, "peer-1", "peer-3 is dead"),
    entry(12, "peer-4", "peer-3 is dead"),
    entry(11, "peer-1", "peer-5 is dead"),
    entry(10, "peer-2", "peer-3 is dead"),
    entry(9, "peer-1", "peer-3 is dead"),
  ];
  same(folded(all).map((one) => [one.id, one.names]), [
    ["peer-1-200", ["peer-1"]],
    ["peer-1-11", ["peer-1"]],
    ["peer-1-9", ["peer-1", "peer-2", "peer-4"]],
  ]);
});

Deno.test("a repeated report of one peer is another event, and a folded line keeps the reason", () => {
  const all = [
    entry(3, "peer-2", "the ring is settled (epoch 0.3)"),
    entry(2, "peer-1", "the ring is settled (epoch 0.3): peer-3 joins"),
    entry(1, "peer-1", "peer-9 is dead"),
    entry(0, "peer-1", "peer-9 is dead"),
  ];
  same(folded(all).map((one) => [one.message, one.names.length]), [
    ["the ring is settled (epoch 0.3): peer-3 joins", 2],
    ["peer-9 is dead", 1],
    ["peer-9 is dead", 1],
  ]);
});

Deno.test("a folded entry keeps its subject if only some peers name it", () => {
  const older = entry(1, "peer-1", "peer-3 is dead");
  const newer = { ...entry(2, "peer-2", "peer-3 is dead"), about: ["peer-3"] };
  same(folded([newer, older]).map((one) => one.about), [["peer-3"]]);
});

Deno.test("entries are filtered by peer, level and words, and long lists of reporters are shortened", () => {
  const [one] = folded([entry(0, "peer-1", "peer-3 is DEAD", "warning")]);
  if (!one) throw new Error("nothing folded");
  const all = { peer: "", level: "", words: "" };
  same(
    [{}, { peer: "peer-1" }, { peer: "peer-3" }, { level: "warning" }, { level: "error" }, { words: "dead member" }, {
      words: "dead x",
    }]
      .map((some) => isWanted(one, { ...all, ...some })),
    [true, true, false, true, false, true, false],
  );
  same([["a"], ["a", "b"], ["a", "b", "c"]].map(told), ["a", "a and b", "a and 2 others"]);
});
