import { columnsOf, rowsOf, summary, usualBeliefs } from "./opinions.js";

/** @param {unknown} seen @param {unknown} wanted */
function same(seen, wanted) {
  if (JSON.stringify(seen) !== JSON.stringify(wanted)) {
    throw new Error(`${JSON.stringify(seen)} is not ${JSON.stringify(wanted)}`);
  }
}

/** @param {number} count @param {Record<string, Record<string, string> | null>} believes */
function views(count, believes) {
  const members = Array.from({ length: count }, (_, at) => ({ id: String(at), name: `peer-${at}` }));
  return {
    members,
    views: members.map((one) => {
      const held = believes[one.id];
      return { ...one, answers: held !== null, believes: held === undefined ? {} : held };
    }),
  };
}

Deno.test("peers that disagree with the majority are listed first", () => {
  const told = views(5, { 3: { 1: "dead" }, 4: null });
  same([...usualBeliefs(told)].map(([, state]) => state), ["alive", "alive", "alive", "alive", "alive"]);
  const rows = rowsOf(told, 12);
  same(rows.map((row) => row.views[0]?.id), ["3", "4", "0", "1", "2"]);
  same([...(rows[0]?.odd ?? [])], ["1"]);
  same(columnsOf(told, 12).length, 5);
});

Deno.test("of a hundred peers, those that agree share a row, and only disputed ones get a column", () => {
  /** @type {Record<string, Record<string, string> | null>} */
  const believes = {};
  for (let at = 0; at < 100; at += 1) believes[at] = { 7: "dead" };
  believes[7] = null;
  believes[50] = {};
  const told = views(100, believes);
  same(rowsOf(told, 12).map((row) => row.views.length), [1, 1, 98]);
  same(columnsOf(told, 12).map((/** @type {any} */ one) => one.id), ["7"]);
});

Deno.test("each kind of difference, and of silence, has its sentence", () => {
  const dead = { 0: { 3: "dead" }, 1: { 3: "dead" }, 2: { 3: "dead" }, 3: null, 4: { 3: "dead" } };
  const cases = /** @type {[Record<string, Record<string, string> | null>, boolean | null, string][]} */ ([
    [{}, true, "All 5 peers agree: every peer is alive."],
    [dead, true, "All 4 peers that report agree: peer-3 is dead."],
    [{ 1: null }, true, "No answer from peer-1, but most do not consider it gone yet."],
    [
      { 2: { 0: "dead" } },
      false,
      "peer-2 considers peer-0 dead, the other 3 alive; peer-0 considers peer-2 alive: a one-way",
    ],
    [{ 2: { 0: "dead" }, 0: { 2: "dead" } }, false, "and peer-0 consider each other gone, the others do not"],
    [
      { 2: { 0: "dead", 1: "dead", 3: "dead" } },
      false,
      "peer-2 considers 3 of 4 others gone, but most peers do not: it seems",
    ],
    [{ 2: { 0: "suspect" } }, false, "a suspicion"],
    [{ ...dead, 1: {} }, false, "peer-1 considers peer-3 alive, the other 3 dead: peer-1 may still hear from it"],
    [{ ...dead, 1: { 3: "suspect" } }, false, "the news of its death is still spreading"],
    [{ 0: null, 1: null, 2: null, 3: null, 4: null }, null, "No peer has reported its view yet"],
    [{ ...dead, 3: {} }, true, "peer-3 answered just now, though considered gone"],
  ]);
  for (const [believes, agree, words] of cases) {
    const found = summary(views(5, believes));
    same(found.agree, agree);
    if (!found.sentences.join(" ").includes(words)) throw new Error(`${found.sentences} has no ${words}`);
  }
});

Deno.test("a hundred differences are summarised in four sentences", () => {
  const believes = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [at, { [(at + 1) % 100]: "dead" }]));
  const { agree, sentences } = summary(views(100, believes));
  same([agree, sentences.length, sentences.at(-1)], [false, 4, "And 97 more differences."]);
});
