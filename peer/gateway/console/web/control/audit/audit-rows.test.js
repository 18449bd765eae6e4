/** The search for the newest rows of the audit log, against a log in memory. */

import { same } from "../../core/same.test.js";

const PEER = "http://127.0.0.1:1";
const DAY_MS = 86_400_000;
const READ_MOST = 10_000;

/** Runs `newest` against a log with rows at these times, oldest first. Each row is about its number. As a peer does, the
 * log reads at most READ_MOST rows for a page, whether they match or not.
 * @param {number[]} times @param {{who?: string, of?: (number: number) => string, until?: string}} [more] */
async function search(times, { who = "", of = () => "ann", until } = {}) {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(PEER), configurable: true });
  const { newest } = await import("./audit-rows.js");
  let requests = 0;
  globalThis.fetch = (url) => {
    requests += 1;
    const asked = Object.fromEntries(new URL(String(url), PEER).searchParams);
    const [since, end] = [Date.parse(asked.since ?? ""), asked.until ? Date.parse(asked.until) : Infinity];
    const first = Number(asked.after ?? times.findIndex((time) => time >= since));
    const inside = (/** @type {number} */ at) => (times[at] ?? Infinity) < end;
    const events = [];
    let at = first;
    for (; inside(at) && at < first + READ_MOST && events.length < Number(asked.limit); at += 1) {
      if (asked.user && of(at) !== asked.user) continue;
      events.push({ time: new Date(times[at] ?? 0).toISOString(), who: of(at), about: String(at) });
    }
    return Promise.resolve(Response.json({ events, next: inside(at) ? String(at) : null }));
  };
  try {
    const { rows, more } = await newest(who, until);
    return { numbers: rows.map((row) => Number(row.about)), more, requests };
  } finally {
    globalThis.fetch = real;
  }
}

/** The times of so many rows, `apart_ms` apart, of which the last is `ago_ms` old.
 * @param {number} length @param {number} apart_ms @param {number} ago_ms */
function burst(length, apart_ms, ago_ms) {
  const last = Date.now() - ago_ms;
  return Array.from({ length }, (_, at) => last - (length - 1 - at) * apart_ms);
}

/** The fifty numbers from `first` down. @param {number} first */
const down = (first) => Array.from({ length: 50 }, (_, at) => first - at);

Deno.test("the newest rows of a burst of 200,000 are found with few requests, however old it is", async () => {
  for (const ago_ms of [1_000, 100 * DAY_MS]) {
    const { numbers, more, requests } = await search(burst(200_000, 1, ago_ms));
    same([numbers, more], [down(199_999), true]);
    if (requests > 50) throw new Error(`${requests} requests`);
  }
});

Deno.test("the newest rows are found if all have one time, or lie ahead of the browser's clock", async () => {
  same((await search(burst(12_000, 0, 1_000))).numbers, down(11_999));
  same((await search(burst(12_000, 1, -60_000))).numbers, down(11_999));
});

Deno.test("the few rows of one user are all found among 150,000 of others", async () => {
  const of = (/** @type {number} */ number) => number % 70_000 ? "ann" : "bob";
  const { numbers, more } = await search(burst(150_000, 1, 1_000), { who: "bob", of });
  same([numbers, more], [[140_000, 70_000, 0], false]);
});

Deno.test("older rows follow the oldest one that is shown, without a gap", async () => {
  const times = burst(30_000, 1, 1_000);
  const until = new Date(times[29_950] ?? 0).toISOString();
  same((await search(times, { until })).numbers, down(29_949));
});

Deno.test("a sparse log is read back until fifty rows are found, or to its beginning", async () => {
  same((await search(burst(300, DAY_MS, 1_000))).numbers, down(299));
  const { numbers, more } = await search(burst(3, 150 * DAY_MS, 1_000));
  same([numbers, more], [[2, 1, 0], false]);
});
