/** Marks for new shares and for files that guests have sent. The peers know what the user has seen, on any device. */

import { poll } from "../../core/attention.js";
import { h } from "../../core/dom.js";
import { derived, effect, signal, untracked } from "../../core/signal.js";
import { ask, user } from "../../link/api.js";
import { say } from "../../ui/say.js";
import { loadReceived, received } from "../drives/received.js";
import { loadOwn, own } from "./shared.js";

/** @typedef {{id: string, new?: string}} Item */

const EVERY_MS = 20_000;
const visible = signal(!document.hidden);

/** @param {{value: Item[] | null}} list @param {() => Promise<void>} load @param {string} words */
function source(list, load, words) {
  const unseen = () => (list.value ?? []).filter((one) => one.new);
  const any = derived(() => unseen().length > 0);
  effect(() => void (any.value && say(words)));
  return { unseen, any, load, words };
}

const SHARES = source(received, loadReceived, "Something new is shared with you");
const FILES = source(own, loadOwn, "Guests have sent files");
/** By page. On a phone, Drives leads to Shared by me. */
const SOURCES = new Map([["~shared", SHARES], ["~links", FILES], ["~drives", FILES]]);

/** The dot on the link to a page. @param {string} page */
export function dot(page) {
  const its = SOURCES.get(page);
  return its &&
    h("i", { class: "news-dot", role: "img", "aria-label": "New", title: its.words, hidden: () => !its.any.value });
}

/** Counts a page's news as seen while the page is visible. Returns what labels their rows until it is left.
 * @param {"~shared" | "~links"} page */
export function looking(page) {
  const { unseen, load } = page === "~shared" ? SHARES : FILES;
  const labelled = new Set();
  effect(() => {
    void polls.value; // a request that failed is sent again
    for (const one of unseen()) labelled.add(one.id);
    const json = { marks: unseen().map((one) => one.new) };
    if (!visible.value || !json.marks.length) return;
    untracked(() => ask("/v1/shares/seen", { method: "POST", json })).then(load).catch(() => {});
  });
  return (/** @type {Item} */ one) => (one.new || labelled.has(one.id)) && h("b", { class: "news-label" }, "New");
}

const polls = signal(0);
poll(() => {
  if (!user.value) return;
  polls.value += 1;
  return Promise.allSettled([loadReceived(), loadOwn()]);
}, EVERY_MS);

document.addEventListener("visibilitychange", () => (visible.value = !document.hidden));
if (user.value) loadOwn().catch(() => {});
