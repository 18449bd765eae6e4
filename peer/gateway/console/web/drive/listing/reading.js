/** Reads a list of names page by page, and keeps it up to date. It gets the pages from a function, `Read`, so that it can
 * be tested without a network. If no peer answers, it says so, tries again, and goes on from the same page. */

import { signal } from "../../core/signal.js";
import { Names } from "./names.js";

/** @typedef {import("./names.js").Entry} Entry */
/** @typedef {import("./names.js").Order} Order */
/** `next`: what to ask for the following page with, "" at the end. `looked`: how many names were looked at.
 * @typedef {{entries: Entry[], next: string, looked: number}} Page */
/** @typedef {(after: string, ended: AbortSignal) => Promise<Page>} Read */
/** Names that were removed and added since they were read. `former`: the key that the only added entry had before.
 * @typedef {{gone?: string[], come?: Entry[], former?: string}} Change */
/**
 * @typedef {object} State
 * @property {Entry[]} entries
 * @property {boolean} busy Whether the first reading goes on.
 * @property {number} looked Names looked at so far.
 * @property {number} as_of When all of them were read last, in milliseconds since 1970; 0: not yet.
 * @property {string} waits Why it cannot go on at the moment; it tries again by itself.
 * @property {string} refused Why there is nothing to read; it does not try again.
 * @property {boolean} cut Whether there are more names than a list can show.
 */

const MOST = 300_000; // browsers limit the height of an element
const LEAST_MS = 300;
/** The pause between two readings is so many times as long as a reading, so that a folder of 100,000 names is not read
 * all the time. */
const RESTS = 5;
const AGAIN_MS = [1_000, 2_000, 4_000, 8_000];

/** Whether the request was refused, so that another try cannot help. @param {any} error */
const refused = (error) => error?.status >= 400 && error.status < 500 && error.status !== 429;

export class Reading {
  /** @type {import("../../core/signal.js").Signal<State>} */
  state = signal({ entries: [], busy: true, looked: 0, as_of: 0, waits: "", refused: "", cut: false });
  #stop = new AbortController();
  #running = false;
  #wanted = false;
  /** Time of the last reading, without failed tries and their pauses, which last as long as the user is away. */
  #spent_ms = 0;
  #wake = () => {};
  /** Changes that may be missing in the names that are being read. @type {{change: Change, settled: boolean}[]} */
  #changes = [];

  /** @param {Read} read @param {Order} order @param {{known?: {names: Names, as_of: number, looked?: number}, pause?: (ms: number) => Promise<unknown>, now?: () => number, most?: number}} [more] `known`: what an earlier reading found. */
  constructor(
    read,
    order,
    { known, pause = (ms) => new Promise((go) => setTimeout(go, ms)), now = Date.now, most = MOST } = {},
  ) {
    this.read = read;
    this.order = order;
    this.pause = pause;
    this.now = now;
    this.most = most;
    this.names = known?.names ?? new Names(order);
    if (known) {
      this.names.sort(order);
      this.#tell({ entries: this.names.all, busy: false, as_of: known.as_of, looked: known.looked ?? 0 });
    }
    this.done = this.#run();
  }

  end() {
    this.#stop.abort();
    this.#wake();
  }

  /** Reads all names again soon. The list stays as it is until that is done. */
  again() {
    this.#wanted = true;
    if (this.#running || this.#stop.signal.aborted) return;
    this.#running = true;
    this.done = this.#rest(LEAST_MS).then(() => this.#run());
  }

  /** Reads all names now, unless that is under way. Resolves when they are read. */
  refresh() {
    if (!this.#running) this.done = this.#run();
    return this.done;
  }

  /** Ends the pause before the next try. */
  hurry() {
    this.#wake();
  }

  /** Shows a change at once, while `work` makes it, and takes it back if `work` fails. Then reads the names again.
   * @param {Change} change @param {Promise<unknown>} [work] */
  change(change, work = Promise.resolve()) {
    const one = { change, settled: false };
    const gone = new Set(change.gone);
    const lost = gone.size ? this.names.all.filter((each) => gone.has(each.key)) : [];
    const show = (/** @type {Change} */ news) => {
      this.#apply(this.names, news);
      this.#tell({ entries: this.names.all });
    };
    const settle = () => {
      one.settled = true;
      this.again();
    };
    this.#changes.push(one);
    show(change);
    work.then(settle, () => {
      this.#changes = this.#changes.filter((each) => each !== one);
      show({ gone: change.come?.map((each) => each.key), come: lost });
      settle();
    });
  }

  /** @param {Order} order */
  sort(order) {
    this.order = order;
    this.names.sort(order);
    this.#tell({ entries: this.names.all });
  }

  /** @param {Partial<State>} news */
  #tell(news) {
    this.state.value = { ...this.state.value, ...news };
  }

  /** @param {Names} names @param {Change} change */
  #apply(names, { gone = [], come = [] }) {
    names.drop(new Set([...gone, ...come.map((one) => one.key)]));
    names.add(come);
  }

  /** Waits `ms` milliseconds, or until `#wake` is called. @param {number} ms */
  #rest(ms) {
    const woken = new Promise((go) => {
      this.#wake = () => go(undefined);
    });
    return Promise.race([this.pause(ms), woken]);
  }

  /** Reads all names, and again as long as this was asked for meanwhile. */
  async #run() {
    this.#running = true;
    do {
      this.#wanted = false;
      this.#spent_ms = 0;
      await this.#all();
      if (this.#wanted && !this.#stop.signal.aborted) {
        await this.#rest(Math.max(LEAST_MS, RESTS * this.#spent_ms));
      }
    } while (this.#wanted && !this.#stop.signal.aborted);
    this.#running = false;
  }

  /** Reads all names once. The first time, the list shows them as they arrive. */
  async #all() {
    const first = !this.state.value.as_of;
    const names = first ? this.names : new Names(this.order);
    if (first) names.drop(new Set(names.all.map((one) => one.key)));
    this.#changes = this.#changes.filter((one) => !one.settled);
    let [after, looked] = ["", 0];
    do {
      const page = await this.#page(after);
      if (!page) return;
      names.add(page.entries);
      looked += page.looked;
      after = page.next;
      if (first) this.#tell({ entries: names.all, looked });
    } while (after && names.size < this.most);
    for (const { change } of this.#changes) this.#apply(names, change);
    names.sort(this.order);
    this.names = names;
    this.#tell({ entries: names.all, busy: false, looked, as_of: this.now(), refused: "", cut: Boolean(after) });
  }

  /** Reads one page, and tries until a peer answers. null if the request was refused or the reading has ended.
   * @param {string} after */
  async #page(after) {
    for (let tries = 0;; tries += 1) {
      try {
        const start = this.now();
        const page = await this.read(after, this.#stop.signal);
        this.#spent_ms += this.now() - start;
        if (this.state.value.waits) this.#tell({ waits: "" });
        return this.#stop.signal.aborted ? null : page;
      } catch (error) {
        if (this.#stop.signal.aborted) return null;
        const told = error instanceof Error ? error.message : String(error);
        if (refused(error)) {
          if (this.state.value.as_of) this.#tell({ entries: [], as_of: 0 }); // the user may no longer see them
          this.#tell({ busy: false, refused: told, waits: "" });
          return null;
        }
        this.#tell({ waits: told });
        await this.#rest(/** @type {number} */ (AGAIN_MS[Math.min(tries, AGAIN_MS.length - 1)]));
        if (this.#stop.signal.aborted) return null;
      }
    }
  }
}
