/** Which peers consider each other alive, as rows that are easy to compare, and in sentences. Pure. */

/** @typedef {Record<string, any>} Told */
/** One peer's view of the others. `believes` maps a member to its state, without the members that are considered alive;
 * null if the view is unknown.
 * @typedef {{id: string, name: string, answers: boolean, believes: Record<string, string> | null}} View */
/** Peers with the same view. `odd`: the members of which they believe something else than most peers.
 * @typedef {{views: View[], odd: Set<string>}} Row */

/** The state in which a peer believes a member to be; "" for itself, or if its view is unknown.
 * @param {View} view @param {string} member */
export const beliefOf = (
  view,
  member,
) => (!view.believes || view.id === member ? "" : view.believes[member] ?? "alive");

/** The state in which most peers believe each member to be. If two states have equally many observers, it is the better
 * one.
 * @param {Told} told The answer of GET /v1/cluster/views. @returns {Map<string, string>} */
export function usualBeliefs(told) {
  const better = ["alive", "suspect", "dead", "left", "unknown"];
  return new Map(
    told.members.map((/** @type {Told} */ member) => {
      /** @type {Map<string, number>} */
      const counts = new Map();
      for (const view of told.views) {
        const state = beliefOf(view, member.id);
        if (state) counts.set(state, (counts.get(state) ?? 0) + 1);
      }
      const [first] = [...counts].sort((a, b) => b[1] - a[1] || better.indexOf(a[0]) - better.indexOf(b[0]));
      return [member.id, first?.[0] ?? ""];
    }),
  );
}

/** The rows of the matrix: first those that differ from most, then peers whose view is unknown, then the others. From
 * `fold_from` peers on, equal rows become one.
 * @param {Told} told @param {number} fold_from @returns {Row[]} */
export function rowsOf(told, fold_from) {
  const most = usualBeliefs(told);
  /** @type {Map<string, Row>} */
  const rows = new Map();
  for (const view of /** @type {View[]} */ (told.views)) {
    const odd = new Set(
      told.members.map((/** @type {Told} */ one) => one.id).filter((/** @type {string} */ id) =>
        beliefOf(view, id) && beliefOf(view, id) !== most.get(id)
      ),
    );
    const doubts = Object.entries(view.believes ?? {}).filter(([id]) => id !== view.id).sort();
    const key = told.members.length < fold_from ? view.id : JSON.stringify(view.believes ? doubts : view.answers);
    const known = rows.get(key);
    if (known) known.views.push(view);
    else rows.set(key, { views: [view], odd });
  }
  const place = (/** @type {Row} */ row) => (row.odd.size ? -row.odd.size : row.views[0]?.believes ? 2 : 1);
  return [...rows.values()].sort((a, b) => place(a) - place(b));
}

/** The members that get a column: all if they are few, otherwise those that some peer does not consider alive.
 * @param {Told} told @param {number} fold_from */
export function columnsOf(told, fold_from) {
  if (told.members.length < fold_from) return told.members;
  return told.members.filter((/** @type {Told} */ one) =>
    told.views.some((/** @type {View} */ view) => !["", "alive"].includes(beliefOf(view, one.id)))
  );
}

// --- in words

const UP = new Set(["alive", "suspect"]);
const SENTENCES_MOST = 4;
const NAMES_MOST = 4;

/** "a", "a and b", "a, b, c and 5 more". @param {string[]} names */
export function listed(names) {
  if (names.length > NAMES_MOST) {
    return `${names.slice(0, NAMES_MOST - 1).join(", ")} and ${names.length - NAMES_MOST + 1} more`;
  }
  return names.length < 2 ? names[0] ?? "nobody" : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

/** Says whether all agree. If not, says which peers deviate, and what kind of fault usually causes it. The most important
 * sentence comes first. `agree` is null if no peer has reported its view.
 * @param {Told} told @returns {{agree: boolean | null, sentences: string[]}} */
export function summary(told) {
  const views = /** @type {View[]} */ (told.views);
  const telling = views.filter((view) => view.believes);
  if (!telling.length) return { agree: null, sentences: ["No peer has reported its view yet."] };
  const most = usualBeliefs(told);
  const disputed = told.members.filter((/** @type {Told} */ one) =>
    new Set(telling.map((view) => beliefOf(view, one.id)).filter(Boolean)).size > 1
  );
  const sentences = disputed.length ? disputes(told, telling, disputed, most) : [agreement(told, telling, most)];
  const silent = views.filter((view) => !view.answers && UP.has(most.get(view.id) ?? "")).map((view) => view.name);
  if (silent.length) {
    sentences.push(
      `No answer from ${listed(silent)}, but most do not consider ${silent.length === 1 ? "it" : "them"} gone yet.`,
    );
  }
  const back = telling.filter((view) => ["dead", "left"].includes(most.get(view.id) ?? "")).map((view) => view.name);
  if (back.length) sentences.push(`${listed(back)} answered just now, though considered gone: perhaps coming back.`);
  if (2 * telling.length <= views.length && views.length > 2) {
    sentences.push(`Only ${telling.length} of ${views.length} report: perhaps these are cut off from the rest.`);
  }
  return { agree: !disputed.length, sentences };
}

/** The sentence for a cluster in which no opinions differ.
 * @param {Told} told @param {View[]} telling @param {Map<string, string>} most */
function agreement(told, telling, most) {
  const gone = told.members.filter((/** @type {Told} */ one) => (most.get(one.id) || "alive") !== "alive");
  const who = telling.length === 1
    ? `Only ${telling[0]?.name} reports`
    : telling.length === told.members.length
    ? `All ${telling.length} peers agree`
    : `All ${telling.length} peers that report agree`;
  if (!gone.length) return `${who}: every peer is alive.`;
  const states = [...new Set(gone.map((/** @type {Told} */ one) => most.get(one.id)))];
  const parts = states.map((state) => {
    const names = gone.filter((/** @type {Told} */ one) => most.get(one.id) === state).map((/** @type {Told} */ one) =>
      one.name
    );
    return `${listed(names)} ${names.length === 1 ? "is" : "are"} ${WORDS[/** @type {string} */ (state)] ?? state}`;
  });
  return `${who}: ${parts.join("; ")}.`;
}

const WORDS =
  /** @type {Record<string, string>} */ ({ suspect: "suspected", left: "stopped", unknown: "not heard of" });

/** The differences as sentences. A peer that is cut off explains many at once: it comes first, and its differences are
 * not listed one by one.
 * @param {Told} told @param {View[]} telling @param {Told[]} disputed @param {Map<string, string>} most */
function disputes(told, telling, disputed, most) {
  const others = told.members.length - 1;
  const lost = (/** @type {View} */ view) =>
    told.members.filter((/** @type {Told} */ one) =>
      most.get(one.id) === "alive" && beliefOf(view, one.id) && !UP.has(beliefOf(view, one.id))
    ).length;
  const alone = telling.filter((view) => lost(view) >= 2 && 2 * lost(view) > others);
  const cut = 2 * alone.length < telling.length ? alone : [];
  const sentences = cut.map((view) =>
    `${view.name} considers ${lost(view)} of ${others} others gone, but most peers do not: it seems to be cut off.`
  );
  /** @type {Set<string>} */
  const pairs = new Set();
  for (const member of disputed) {
    const rest = telling.filter((view) => !cut.includes(view) && beliefOf(view, member.id));
    const odd = rest.filter((view) => beliefOf(view, member.id) !== most.get(member.id));
    if (!odd.length) continue;
    const said = dispute(member, odd, rest, most, pairs, telling.find((view) => view.id === member.id));
    if (said) sentences.push(said);
  }
  if (sentences.length <= SENTENCES_MOST) return sentences;
  const kept = sentences.slice(0, SENTENCES_MOST - 1);
  return [...kept, `And ${sentences.length - kept.length} more differences.`];
}

/** One sentence about a member on which opinions differ. `odd` are the views that deviate, `itself` is the member's
 * own. Two peers that consider each other gone are added to `pairs`; the result is "" if they were in it already.
 * @param {Told} member @param {View[]} odd @param {View[]} all @param {Map<string, string>} most @param {Set<string>} pairs @param {View | undefined} itself */
function dispute(member, odd, all, most, pairs, itself) {
  const usually = most.get(member.id) ?? "";
  const [first] = odd;
  const state = first ? beliefOf(first, member.id) : "";
  const who = listed(odd.map((view) => view.name));
  const words = `${who} ${odd.length === 1 ? "considers" : "consider"} ${member.name} ${state}, the other ${
    all.length - odd.length
  } ${usually}`;
  if (first && odd.length === 1 && itself && !UP.has(state)) {
    if (UP.has(beliefOf(itself, first.id))) {
      return `${words}; ${member.name} considers ${first.name} ${beliefOf(itself, first.id)}: a one-way network fault?`;
    }
    const pair = [first.id, member.id].sort().join();
    if (pairs.has(pair)) return "";
    pairs.add(pair);
    return `${first.name} and ${member.name} consider each other gone, the others do not: is the link between them broken?`;
  }
  const states = new Set(all.map((view) => beliefOf(view, member.id)));
  if ([...states].every((one) => UP.has(one))) {
    return `${words}: a suspicion, to be confirmed or refuted within seconds.`;
  }
  if (states.has("suspect") && !states.has("alive")) return `${words}: the news of its death is still spreading.`;
  if (state === "alive") return `${words}: ${who} may still hear from it, or the news is still spreading.`;
  return `${words}.`;
}
