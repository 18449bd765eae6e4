/** The events of the cluster as signals. Read by fetch, because EventSource cannot send credentials. A page has one
 * stream, and none while it is hidden, because a peer serves at most 64 streams. After 3 s of silence the page opens a
 * new one, at another peer if necessary. */

import { signal } from "../core/signal.js";
import { request } from "./api.js";
import { home } from "./members.js";

/** @typedef {Record<string, any>} Told */

/** The newest event of each kind of state: cluster, repair, ring, views, requests.
 * @type {import("../core/signal.js").Signal<Record<string, Told>>} */
export const states = signal({});
/** The journal, the newest entry first. @type {import("../core/signal.js").Signal<Told[]>} */
export const journal = signal([]);
/** When data last arrived, in milliseconds since 1970; 0 if none has. */
export const heardAt = signal(0);
/** Whether the page stands still (`pause`). Events go on arriving, and are shown when the pause ends. */
export const paused = signal(false);

const SILENT_MS = 3_000;
const AGAIN_MS = 1_000;
const KEPT = 1_000;
/** @type {Record<string, Told>} */
let newest = {};
/** @type {Told[]} */
let happened = [];
let wanted = 0;
/** @type {AbortController | null} */
let running = null;

/** Receives events until the returned function is called. */
export function follow() {
  wanted += 1;
  if (wanted === 1) run();
  return () => {
    wanted -= 1;
    if (!wanted) running?.abort();
  };
}

/** Stops updating the page, or goes on. */
export function pause() {
  paused.value = !paused.value;
  publish();
}

function publish() {
  if (paused.value) return;
  states.value = newest;
  journal.value = happened;
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) running?.abort();
  else if (wanted && !running) run();
});

/** Keeps one stream of events open as long as the page is visible and a caller of `follow` wants them. */
async function run() {
  if (running) return;
  while (wanted && !document.hidden) {
    const stop = new AbortController();
    running = stop;
    let watch = 0;
    const heard_now = () => {
      heardAt.value = Date.now();
      clearTimeout(watch);
      watch = setTimeout(() => stop.abort(), SILENT_MS);
    };
    try {
      const answer = await request("/v1/events", { signal: stop.signal, stream: true });
      if (answer.body) await read(answer.body, heard_now);
    } catch {
      // open the next stream, at whichever peer answers
    }
    clearTimeout(watch);
    if (wanted && !document.hidden) await new Promise((go) => setTimeout(go, AGAIN_MS));
  }
  running = null;
}

/** Reads events until the stream ends. @param {ReadableStream<Uint8Array>} body @param {() => void} heard_now */
async function read(body, heard_now) {
  const reader = body.pipeThrough(/** @type {any} */ (new TextDecoderStream())).getReader();
  let rest = "";
  heard_now();
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    heard_now();
    const blocks = (rest + value).split("\n\n");
    rest = blocks.pop() ?? "";
    /** @type {Record<string, Told>} */
    const changed = {};
    /** @type {Told[]} */
    const news = [];
    for (const block of blocks) {
      const kind = /^event: (.*)$/m.exec(block)?.[1];
      const data = /^data: (.*)$/m.exec(block)?.[1];
      if (!kind || !data) continue;
      const told = JSON.parse(data);
      if (kind === "log") news.push(told);
      else changed[kind] = told;
    }
    if (Object.keys(changed).length) newest = { ...newest, ...changed };
    note(news);
    publish();
  }
}

/** Adds older entries to the journal. @param {Told[]} entries */
export function addOlder(entries) {
  note(entries);
  publish();
}

/** Adds the entries that are not in the journal yet. @param {Told[]} news */
function note(news) {
  const known = new Set(happened.map((one) => one.id));
  const fresh = news.filter((one) => !known.has(one.id));
  if (!fresh.length) return;
  const all = [...fresh, ...happened].sort((a, b) => (a.time < b.time ? 1 : a.time > b.time ? -1 : 0));
  happened = all.slice(0, KEPT);
}

/** The name of the peer that the events come from. */
export const eventSource = () => states.value.hello?.peer?.name ?? new URL(home.value).host;
