/** The peers in words: their standing, when they were last heard from, and how full they are. */

import { h, show } from "../../core/dom.js";
import { duration, localTimes, size, time } from "../../core/format.js";
import { derived, effect } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { sentence } from "../log/folding.js";
import { freeOf, freeText, standingOf, usedPart } from "./judged.js";

/** @typedef {Record<string, any>} Peer */

/** Living peers are heard from every few seconds. */
const JUST_S = 5;

/** @param {Peer} peer */
export function stateWord(peer) {
  const { word, look } = standingOf(peer);
  return h("span", { class: `state ${look}` }, word);
}

/** A sentence of the peers, with local times, and with what stands between backticks as code.
 * @param {() => string} words */
export function withCommands(words) {
  const text = derived(words);
  return show(
    h("span", {}),
    () => text.value.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : localTimes(part))),
  );
}

/** What to do, and why, as far as neither the remedy nor the page's heading says that.
 * @param {() => Peer | null | undefined} one An entry of the summary's `remedies`. @param {() => string} [heading] */
export function advice(one, heading = () => "") {
  const why = () => {
    const { why = "", remedy = "" } = one() ?? {};
    const [subject] = why.split(": ");
    const words = `${sentence(remedy.includes(` ${subject}: `) ? why.slice(subject.length + 2) : why)}.`;
    return !why || heading().includes(words) ? "" : words;
  };
  return h("p", {}, h("b", {}, withCommands(() => one()?.remedy ?? "")), " ", withCommands(why));
}

/** When a peer was last heard from. @param {Peer} peer */
export function heardOf(peer) {
  if (peer.self) return "serves you";
  const ago_s = peer.last_heard_s;
  if (ago_s === null || ago_s === undefined) return "never";
  return ago_s < JUST_S ? "just now" : `${duration(Math.ceil(ago_s))} ago`;
}

/** All peers with their newest figures. A silent peer keeps its last known usage, with the time of it in `seen_ms`.
 * @returns {Peer[]} */
export function everybody() {
  const nodes = /** @type {Peer[]} */ (states.value.cluster?.nodes ?? []);
  const rates = new Map((states.value.requests?.nodes ?? []).map((/** @type {Peer} */ one) => [one.id, one]));
  return nodes.map((node) => {
    const peer = { ...node, .../** @type {Peer} */ (rates.get(node.id) ?? {}) };
    // The rates can be older than the node. Their usage without a free space would be judged by the capacity.
    if (node.used_bytes === null) peer.used_bytes = null;
    const before = last_used.get(peer.id);
    if (peer.used_bytes !== null && peer.used_bytes !== undefined) {
      last_used.set(peer.id, { used_bytes: peer.used_bytes, free_bytes: freeOf(peer), seen_ms: Date.now() });
    } else if (before) Object.assign(peer, before);
    return peer;
  });
}

/** The last known usage of each peer. @type {Map<string, {used_bytes: number, free_bytes: number, seen_ms: number}>} */
const last_used = new Map();

/** As `used_text` in `peer/base/words.py`: 0 does not mean that nothing is stored. @param {number} bytes */
export const usedSize = (bytes) => (bytes ? size(bytes) : "< 1 MiB");

/** The used space as a bar, and in words. @param {() => Peer} peer */
export function usedBar(peer) {
  const bar = h("i");
  effect(() => bar.style.setProperty("width", `${(100 * usedPart(peer())).toFixed(1)}%`));
  return h(
    "div",
    {
      class: () => `used ${(standingOf(peer()).space ?? "fine") === "fine" ? "" : "mind"}`,
      title: () => (peer().seen_ms ? `As of ${time(peer().seen_ms)}` : null),
    },
    h("div", { class: "meter" }, bar),
    h(
      "span",
      {},
      () =>
        peer().used_bytes === null || peer().used_bytes === undefined
          ? "not known"
          : [usedSize(peer().used_bytes), freeText(peer(), size)].filter(Boolean).join(", "),
    ),
  );
}
