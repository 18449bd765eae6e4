/** Which peers consider each other alive, as rows that are easy to compare. Pure. */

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

/** The rows of the matrix: first those that differ from most, then peers whose view is unknown, then the others. From
 * `fold_from` peers on, equal rows become one.
 * @param {Told} told @param {number} fold_from @returns {Row[]} */
export function rowsOf(told, fold_from) {
  const { usual } = told.opinion;
  /** @type {Map<string, Row>} */
  const rows = new Map();
  for (const view of /** @type {View[]} */ (told.views)) {
    const odd = new Set(
      told.members.map((/** @type {Told} */ one) => one.id).filter((/** @type {string} */ id) =>
        usual[id] && beliefOf(view, id) && beliefOf(view, id) !== usual[id]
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
