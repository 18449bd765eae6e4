/** The thumbnails in the tiles of a grid. A few are fetched at a time, those on the screen first, and none for a tile that
 * only passes by. */

import { icon } from "../../core/icons.js";
import { isKept, picture } from "./pictures.js";

/** @typedef {{box: HTMLElement, bucket: string, entry: import("../listing/names.js").Entry, gone: AbortSignal, at: number, tries: number}} Wanted */

/** Browsers open six connections to a peer, and the rest of the page needs some. */
const AT_ONCE = 3;
const TICK_MS = 50;
/** A list that moves further from one tick to the next is not being looked at. */
const RUSH_PX = 150;
const AGAIN_MS = [1_000, 4_000, 15_000, 60_000];

/** `at`: not before this time. @type {Set<Wanted>} */
const waiting = new Set();
let running = 0;
let ticking = false;
let rushing = false;
/** Where the list was at the last tick. */
let scrolled = 0;

/** Puts a picture's thumbnail into `box`, unless `gone` is aborted before. Without one, the box stays as it is.
 * @param {HTMLElement} box @param {string} bucket @param {Wanted["entry"]} entry @param {AbortSignal} gone */
export function thumbnail(box, bucket, entry, gone) {
  if (gone.aborted) return;
  const wanted = { box, bucket, entry, gone, at: 0, tries: 0 };
  if (isKept(bucket, entry, "small")) return void fill(wanted);
  gone.addEventListener("abort", () => waiting.delete(wanted));
  wait(wanted);
}

/** @param {Wanted} wanted */
function wait(wanted) {
  waiting.add(wanted);
  if (!ticking) requestAnimationFrame(tick);
  ticking = true;
}

/** Runs at most once a frame, so that a slow browser notices a rush, too. */
function tick() {
  const before = scrolled;
  scrolled = document.querySelector("virtual-list")?.scrollTop ?? 0;
  rushing = Math.abs(scrolled - before) > RUSH_PX;
  begin();
  ticking = waiting.size > 0;
  if (ticking) setTimeout(() => requestAnimationFrame(tick), TICK_MS);
}

function begin() {
  if (rushing || running >= AT_ONCE) return;
  const now = performance.now();
  const due = [...waiting].filter((one) => one.at <= now).map((one) => ({ one, rank: rank(one.box) }));
  for (const { one } of due.sort((a, b) => a.rank - b.rank).slice(0, AT_ONCE - running)) {
    waiting.delete(one);
    running += 1;
    fill(one).finally(() => {
      running -= 1;
      begin();
    });
  }
}

/** Orders tiles as they are read, and those above the screen last. @param {HTMLElement} box */
function rank(box) {
  const { top, bottom, left } = box.getBoundingClientRect();
  const above = bottom <= (box.closest("virtual-list")?.getBoundingClientRect().top ?? 0);
  return (above ? 2 * innerHeight - top : top) * innerWidth + left;
}

/** @param {Wanted} wanted */
async function fill(wanted) {
  const { box, bucket, entry, gone } = wanted;
  try {
    const shown = await picture(bucket, entry, "small", gone);
    shown.alt = "";
    box.replaceChildren(shown);
    if (entry.shown === "film") box.append(icon("play"));
  } catch (error) {
    const { status = 400 } = /** @type {{status?: number}} */ (error);
    if (!gone.aborted && (status === 0 || status >= 500)) {
      wanted.at = performance.now() + (AGAIN_MS[wanted.tries++] ?? Math.max(...AGAIN_MS));
      return wait(wanted);
    }
  }
  box.removeAttribute("aria-busy");
}
