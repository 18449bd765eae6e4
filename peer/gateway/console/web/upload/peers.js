/** Sends the requests of all uploads of a page to a peer that answers. It gets requests and timers from its caller, so
 * that tests can let peers die. */

/** @typedef {{kind: "moved", from: string, to: string} | {kind: "waits", why: string} | {kind: "goes on"} | {kind: "locked"}} PeerNews */

const PAUSE_MOST_S = 10;

/** An error that every peer would answer. */
export class Refused extends Error {
  /** @param {string} message @param {string} [code] The API's word for it. @param {boolean} [whole] Whether it holds for other files, too: no right, no space left. */
  constructor(message, code = "", whole = true) {
    super(message);
    this.code = code;
    this.whole = whole;
  }
}

/** No answer came: the peer may be dead. */
export class Silent extends Error {}

/** The peer cannot handle the request at present: it has no quorum, or too much to do. */
export class Busy extends Error {}

/** The session has ended. */
export class Locked extends Error {}

/** Resolves as `promise` does. Rejects if `stop` is aborted first.
 * @template T @param {Promise<T>} promise @param {AbortSignal} stop @returns {Promise<T>} */
function unless(promise, stop) {
  stop.throwIfAborted();
  return new Promise((done, failed) => {
    const end = () => failed(stop.reason);
    stop.addEventListener("abort", end, { once: true });
    promise.then(done, failed).finally(() => stop.removeEventListener("abort", end));
  });
}

/** Holds back work while it is closed. */
export class Gate {
  #opened = Promise.resolve();
  #open = () => {};
  closed = false;

  close() {
    if (this.closed) return;
    this.closed = true;
    this.#opened = new Promise((open) => {
      this.#open = () => open();
    });
  }

  open() {
    this.closed = false;
    this.#open();
  }

  /** Resolves once the gate is open. Rejects if `stop` is aborted first. @param {AbortSignal} stop */
  async passed(stop) {
    while (this.closed) await unless(this.#opened, stop);
    stop.throwIfAborted();
  }
}

/** Lets `free` tasks work at once. The others wait in the order in which they came. */
export class Slots {
  /** @type {(() => void)[]} */
  #waiting = [];

  /** @param {number} free */
  constructor(free) {
    this.free = free;
  }

  /** Runs `work` when a slot is free. @template T @param {() => Promise<T>} work @returns {Promise<T>} */
  async use(work) {
    if (this.free > 0) this.free -= 1;
    else await new Promise((/** @type {(go: void) => void} */ go) => this.#waiting.push(go));
    try {
      return await work();
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.free += 1;
    }
  }
}

export class Peers {
  #home = 0;
  #lost = "";
  /** The error to report since the last answer: that of a busy peer if there was one, as it says more than silence.
   * @type {Error | null} */
  #error = null;
  #stalls = false;
  #session = new Gate();

  /** @param {string[]} origins The one to begin with comes first. @param {{wait: (seconds: number) => Promise<void>, alive: (origin: string) => Promise<boolean>}} how @param {(news: PeerNews) => void} tell */
  constructor(origins, { wait, alive }, tell) {
    this.origins = origins;
    this.wait = wait;
    this.alive = alive;
    this.tell = tell;
  }

  get home() {
    return /** @type {string} */ (this.origins[this.#home]);
  }

  /** Takes a new list of peers, and goes on at the same one if it is still there. @param {string[]} origins */
  meet(origins) {
    const home = this.home;
    this.origins = origins;
    this.#home = Math.max(0, origins.indexOf(home));
  }

  /** To be called when the user has signed in again: requests go on. */
  unlock() {
    this.#session.open();
  }

  /** Runs `work` with the present peer. If that one is silent or busy, all uploads go on at the next one. After each
   * round of all peers there is a pause of up to 10 s. Goes on until an answer comes or `stop` is aborted. If an answer
   * was lost, `work` runs twice. Throws Refused.
   * @template T @param {(origin: string) => Promise<T>} work @param {AbortSignal} stop @returns {Promise<T>} */
  async ask(work, stop) {
    for (let tries = 1;; tries += 1) {
      await this.#session.passed(stop);
      const from = this.home;
      try {
        const answer = await work(from);
        this.#answered(from);
        return answer;
      } catch (error) {
        stop.throwIfAborted();
        if (error instanceof Locked) {
          if (!this.#session.closed) {
            this.#session.close();
            this.tell({ kind: "locked" });
          }
          await unless(this.wait(1), stop);
        } else if (error instanceof Silent || error instanceof Busy) {
          // A silent peer that was only tried after another had failed is not the one that the upload has lost.
          if (from === this.home) this.#leave(from, error instanceof Silent && !(this.#error instanceof Busy));
          if (!this.#error || error instanceof Busy) this.#error = error;
          if (tries % this.origins.length) continue;
          this.#stalled(this.#error.message);
          await unless(this.wait(Math.min(PAUSE_MOST_S, tries / this.origins.length)), stop);
        } else {
          throw error;
        }
      }
    }
  }

  /** Makes all uploads use the next peer. If `from` is `dead`, the move is reported as soon as the next peer is known
   * to live: its answer to a large part may take a while.
   * @param {string} from @param {boolean} dead */
  async #leave(from, dead) {
    this.#home = (this.#home + 1) % this.origins.length;
    if (!dead) return;
    this.#lost ||= from;
    const home = this.home;
    if (home !== from && (await this.alive(home)) && home === this.home) this.#found(home);
  }

  /** @param {string} by */
  #found(by) {
    if (this.#lost && this.#lost !== by) this.tell({ kind: "moved", from: this.#lost, to: by });
    this.#lost = "";
  }

  /** @param {string} why */
  #stalled(why) {
    if (!this.#stalls) this.tell({ kind: "waits", why });
    this.#stalls = true;
  }

  /** @param {string} by */
  #answered(by) {
    if (this.#stalls) this.tell({ kind: "goes on" });
    this.#stalls = false;
    this.#error = null;
    if (by === this.home) this.#found(by);
  }
}

/** Watches a request. After `silent_s` seconds without progress it asks whether the peer lives, and ends the request if
 * not. Call `heard` on progress, and `done` when the request has ended.
 * @param {{silent_s: number, alive: () => Promise<boolean>, end: () => void, wait: (seconds: number) => Promise<void>}} how */
export function watch({ silent_s, alive, end, wait }) {
  let quiet_s = 0;
  let over = false;
  const look = async () => {
    while (!over) {
      await wait(1);
      quiet_s += 1;
      if (over || quiet_s < silent_s) continue;
      if (!(await alive()) && !over && quiet_s >= silent_s) return end();
      quiet_s = 0;
    }
  };
  look();
  return {
    heard: () => {
      quiet_s = 0;
    },
    done: () => {
      over = true;
    },
  };
}
