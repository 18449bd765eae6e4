/** Signals: when the value of one changes, the effects that read it run again. They run together, before the next paint. */

/** @typedef {{order: number, run: () => void, sources: Set<Set<Effect>>}} Effect */
/** @template T @typedef {{value: T}} Signal */

/** @type {Effect | null} */
let running = null;
/** @type {(() => void)[] | null} */
let owned = null;
/** @type {Set<Effect>} */
const waiting = new Set();
/** Whether effects were added to `waiting` since `flush` sorted them. */
let added = false;
let effects_made = 0;

/** Runs the effects that wait, including those that are added meanwhile, the oldest first. So an effect that replaces a
 * part of the page runs before the effects of that part, which never see that their subject has vanished. */
function flush() {
  while (waiting.size) {
    added = false;
    for (const one of [...waiting].sort((a, b) => a.order - b.order)) {
      if (waiting.has(one)) one.run();
      if (added) break;
    }
  }
}

/** A value that notes which effects read it, and runs them again when it changes.
 * @template T @param {T} value @returns {Signal<T>} */
export function signal(value) {
  /** @type {Set<Effect>} */
  const users = new Set();
  return {
    get value() {
      if (running) {
        users.add(running);
        running.sources.add(users);
      }
      return value;
    },
    set value(next) {
      if (Object.is(next, value)) return;
      value = next;
      if (users.size && !waiting.size) queueMicrotask(flush);
      for (const one of users) waiting.add(one);
      added ||= users.size > 0;
    },
  };
}

/** Runs `work` now, and again whenever a signal that it read changes. Ends with the scope in which it was made.
 * An error in it is reported as uncaught, and stops no other effect.
 * @param {() => void} work */
export function effect(work) {
  /** @type {Effect} */
  const self = {
    order: effects_made++,
    sources: new Set(),
    run() {
      stop();
      const before = running;
      running = self;
      try {
        work();
      } catch (error) {
        reportError(error);
      } finally {
        running = before;
      }
    },
  };
  const stop = () => {
    for (const users of self.sources) users.delete(self);
    self.sources.clear();
    waiting.delete(self);
  };
  owned?.push(stop);
  self.run();
}

/** A signal that is computed from others. Effects that read it run again only if its value differs.
 * @template T @param {() => T} make @returns {Signal<T>} */
export function derived(make) {
  const made = signal(/** @type {T} */ (/** @type {unknown} */ (undefined)));
  effect(() => {
    made.value = make();
  });
  return made;
}

/** Runs `work` without registering the signals that it reads: the effect around it does not run again when they change.
 * @template T @param {() => T} work @returns {T} */
export function untracked(work) {
  const before = running;
  running = null;
  try {
    return work();
  } finally {
    running = before;
  }
}

/** Runs `build`. Returns its result, and a function that ends all effects that it began.
 * @template T @param {() => T} build @returns {[T, () => void]} */
export function scope(build) {
  const before = owned;
  /** @type {(() => void)[]} */
  const mine = [];
  owned = mine;
  try {
    const built = build();
    const end = () => {
      for (const stop of mine.splice(0)) stop();
    };
    return [built, end];
  } finally {
    owned = before;
  }
}

/** Calls `work` when the scope that is being built ends. Outside a scope it is never called.
 * @param {() => void} work */
export function ended(work) {
  owned?.push(work);
}
