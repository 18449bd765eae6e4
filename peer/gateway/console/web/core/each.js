/** Lists that keep the element of an entry when its data changes, so that hover, focus and selection stay. */

import { effect, ended, scope, signal, untracked } from "./signal.js";

/** @template T @typedef {import("./signal.js").Signal<T>} Signal */

/** Keeps one element in `place` for each entry, in the order of the entries. `build` runs once for each entry; its signal
 * then gets the entry's new data.
 * @template T @param {Element} place @param {() => T[]} entries @param {(one: T) => string} key Differs for each entry.
 * @param {(one: Signal<T>) => Element} build */
export function each(place, entries, key, build) {
  /** @type {Map<string, {element: Element, data: Signal<T>, end: () => void}>} */
  const known = new Map();
  effect(() => {
    const wanted = entries();
    untracked(() => {
      const names = new Set(wanted.map(key));
      for (const [name, old] of known) {
        if (names.has(name)) continue;
        old.end();
        old.element.remove();
        known.delete(name);
      }
      let next = place.firstElementChild;
      for (const one of wanted) {
        const name = key(one);
        let kept = known.get(name);
        if (kept) kept.data.value = one;
        else {
          const data = signal(one);
          const [element, end] = scope(() => build(data));
          kept = { element, data, end };
          known.set(name, kept);
        }
        // Moving an element takes the focus from it, so only elements in a wrong place are moved.
        if (kept.element === next) next = next.nextElementSibling;
        else place.insertBefore(kept.element, next);
      }
    });
  });
  ended(() => {
    for (const { end } of known.values()) end();
    known.clear();
  });
  return place;
}
