/** The steps after a failure, from journals: `deno test`. */

import { risk, steps } from "./aftermath.js";

const AT = Date.parse("2026-01-01T00:00:00Z");

/** @param {number} after_s @param {string} code @param {string} [about] @param {string} [name] */
const entry = (after_s, code, about = "peer-2", name = "peer-1") => ({
  time: new Date(AT + after_s * 1000).toISOString(),
  code,
  about: about ? [about] : [],
  node: { name },
});

/** @param {import("./aftermath.js").Step[]} seen @param {string} wanted */
function same(seen, wanted) {
  const told = seen.map((one) => `${one.after_s ?? "-"} ${one.name}`).join("; ");
  if (told !== wanted) throw new Error(`${told}\nis not\n${wanted}`);
}

const frozen = { verb: "freeze", peer: "peer-2", at: AT };

Deno.test("the steps of a failure show its first suspicion, and what is still to come", () => {
  const journal = [
    entry(5, "peer_suspect"),
    entry(4.1, "peer_suspect"),
    entry(-60, "peer_dead"), // an earlier failure
    entry(2, "peer_suspect", "peer-21"),
  ];
  same(steps(frozen, journal), "0 peer-2 frozen; 4.1 suspected; - dead, say the others; - brought back; - whole again");
});

Deno.test("steps that did not happen are left out, and the page's failover is shown", () => {
  const broken = { ...frozen, back: AT + 6000, whole: AT + 9500, moved: { at: AT + 3000, to: "peer-3" } };
  same(
    steps(broken, [entry(4, "peer_suspect")]),
    "0 peer-2 frozen; 3 this page went on through peer-3; 4 suspected; 6 brought back; 9.5 whole again",
  );
});

Deno.test("no step is to come for a peer that was removed", () => {
  same(steps(frozen, [entry(9, "peer_dead")], true), "0 peer-2 frozen; 9 dead, say the others");
});

Deno.test("the steps of a corruption count only damage found on that peer", () => {
  const journal = [entry(1, "chunks_damaged", "", "peer-3"), entry(2, "chunks_damaged", "", "peer-2")];
  same(
    steps({ ...frozen, verb: "corrupt" }, journal),
    "0 bits flipped on peer-2; 2 damage found; - good copies fetched",
  );
});

Deno.test("another failure is called safe only if the peers say so, and know of all that is broken", () => {
  const cluster = (/** @type {string} */ another, /** @type {string} */ second) => ({
    summary: { answers: [{ look: "fine" }, {}, { look: another, because: "some data would be out of reach" }] },
    nodes: [{ name: "peer-1", standing: { look: "fine" } }, { name: "peer-2", standing: { look: second } }],
  });
  const cases = /** @type {const} */ ([
    [risk(cluster("fine", "fine"), []), /^$/],
    [risk(cluster("fine", "act"), ["peer-2", "removed"]), /^$/],
    [risk(cluster("fine", "fine"), ["peer-2"]), /not noticed peer-2/],
    [risk(cluster("act", "act"), ["peer-2"]), /out of reach/],
    [risk({ nodes: [] }, []), /do not say/],
  ]);
  for (const [found, wanted] of cases) if (!wanted.test(found)) throw new Error(`“${found}” is not ${wanted}`);
});
