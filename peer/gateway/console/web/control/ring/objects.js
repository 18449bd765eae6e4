/** Where an object is stored: its head and its chunks, with their copies or fragments on peers. */

import { h, show, showFor } from "../../core/dom.js";
import { count, counted, size } from "../../core/format.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { go, place, to } from "../../core/route.js";
import { derived, ended, signal, untracked } from "../../core/signal.js";
import { ask, at, query } from "../../link/api.js";
import { states } from "../../link/events.js";
import { fragmentsOf, standingOf } from "../health/judged.js";
import { ring } from "./ring.js";

/** @typedef {Record<string, any>} Told */

/** How many chunks are loaded before the user asks for more. */
const AT_ONCE = 2_000;
const SHOWN = 100;

/** A field that takes `drive/path`, and by default opens the page of that object.
 * @param {string} [before] @param {(...path: string[]) => unknown} [open] */
export function finder(before = "", open = (...path) => go("~control", "objects", ...path)) {
  const input = /** @type {HTMLInputElement} */ (h("input", {
    type: "search",
    value: before,
    "aria-label": "Drive and path of an object",
    placeholder: "drive/path/of/a/file",
    autocomplete: "off",
    spellcheck: "false",
  }));
  const find = (/** @type {Event} */ event) => {
    event.preventDefault();
    const [bucket, ...key] = input.value.trim().split("/");
    if (bucket) open(bucket, ...key);
  };
  ended(shortcut("/", "Find an object", () => input.focus()));
  return h("form", { class: "finder", role: "search", onsubmit: find }, input, h("button", {}, icon("search"), "Find"));
}

/** The look and the word for a copy. A copy counts only if its peer reports that it holds it. @param {Told} copy */
function copyWord(copy) {
  const peer = untracked(() => states.value.cluster?.nodes.find((/** @type {Told} */ one) => one.id === copy.id));
  const { word, look } = standingOf(peer ?? copy);
  if (copy.holds === true) return ["fine", word === "alive" ? "has it" : `has it, ${word}`];
  if (copy.holds === false) return ["act", "lacks it"];
  return word === "alive" ? ["mind", "not known"] : [look === "act" ? look : "mind", word];
}

/** Whether a chunk, or a head with its `copies`, lacks something. The peer judges those with fragments.
 * @param {Told} chunk */
function lacks({ copies, standing }) {
  if (standing) return ["mind", "act"].includes(standing.look);
  return copies.filter((/** @type {Told} */ one) => one.holds === true).length < (states.value.cluster?.replicas ?? 3);
}

/** What one peer has, or should have. @param {Told | null} peer Null for a vacant seat. @param {string} what */
function kept(peer, what) {
  const [look, words] = peer ? copyWord(peer) : ["act", "has no holder"];
  return h(
    "li",
    {},
    what ? h("small", { class: "soft" }, what) : "",
    peer ? h("a", { href: to("~control", "peers", peer.name) }, peer.name) : "",
    " ",
    h("span", { class: `state ${look}` }, words),
  );
}

/** @param {Told} fragment */
function named({ k, index, misplaced }) {
  const name = index < k ? `data ${index + 1}` : `parity ${index - k + 1}`;
  return misplaced ? `${name}, to be moved or recoded` : name;
}

/** @param {string} title @param {string} more @param {Told} chunk */
function row(title, more, chunk) {
  const { copies, standing } = chunk;
  return h(
    "tr",
    { class: untracked(() => lacks(chunk)) ? "lacks" : "" },
    h(
      "th",
      { scope: "row" },
      title,
      ...[more, standing?.word].map((text) => (text ? h("small", { class: "soft" }, text) : "")),
    ),
    h(
      "td",
      {},
      h(
        "ul",
        { class: standing ? "copies fragments" : "copies" },
        ...copies.map((/** @type {Told} */ one) => kept(one, standing ? "copy" : "")),
        ...fragmentsOf(chunk).map((/** @type {Told} */ one) => kept(one.node, named(one))),
      ),
    ),
  );
}

/** The head and the chunks of an object, with their copies. They are loaded page by page, until AT_ONCE chunks are known.
 * @param {string} bucket @param {string} key */
function way(bucket, key) {
  const found = signal(/** @type {Told | null} */ (null));
  const wrong = signal("");
  const [only, busy] = [signal(false), signal(true)];
  let over = false;
  const load = async (/** @type {number} */ until) => {
    busy.value = true;
    try {
      let next = found.value?.object?.next ?? 0;
      while (!over && next !== null && next < until) {
        const told = await ask(`/v1/cluster/ring/lookup${query({ bucket, key, chunks: "true", from: next })}`);
        const chunks = [...(found.value?.object?.chunks ?? []), ...(told.object?.chunks ?? [])];
        found.value = { ...told, object: told.object && { ...told.object, chunks } };
        next = told.object?.next ?? null;
      }
    } catch (error) {
      wrong.value = error instanceof Error ? error.message : String(error);
    }
    busy.value = false;
  };
  untracked(() => load(AT_ONCE));
  ended(() => {
    over = true;
  });
  const said = () => {
    const told = found.value;
    if (!told) return "Asking its owners…";
    if (!told.object) return "There is no such object. These peers would have it.";
    const { chunks, next, size: bytes } = told.object;
    const poor = chunks.filter(lacks).length + (lacks({ copies: told.owners }) ? 1 : 0);
    const coded = chunks.some((/** @type {Told} */ one) => fragmentsOf(one).length);
    const looked = next === null ? "" : ` Looked at the first ${count(chunks.length)} chunks so far.`;
    const parts = chunks.length
      ? `${size(bytes)} in ${counted(chunks.length, "chunk")}`
      : `${size(bytes)}, stored with its head`;
    if (!poor) return `${parts}. Every copy ${coded ? "and fragment " : ""}is there.${looked}`;
    const lack = `${poor === 1 ? "lacks" : "lack"} a copy${coded ? " or a fragment" : ""}`;
    return `${parts}. ${count(poor)} of ${count(chunks.length + 1)} ${lack}.${looked}`;
  };
  const rows = () => {
    const told = found.value;
    if (!told) return "";
    const chunks = (told.object?.chunks ?? []).filter((/** @type {Told} */ one) => !only.value || lacks(one));
    const rest = chunks.length - SHOWN;
    return [
      h(
        "table",
        { class: "way" },
        h(
          "tbody",
          {},
          row(told.object ? "Head" : "Its place", `partition ${count(told.partition)}`, { copies: told.owners }),
          ...chunks.slice(0, SHOWN).map((/** @type {Told} */ one) =>
            row(`Chunk ${count(one.index + 1)}`, size(one.size), one)
          ),
        ),
      ),
      rest > 0 ? h("p", { class: "soft" }, `and ${count(rest)} more like these`) : "",
    ];
  };
  const owners = derived(() => (found.value?.owners ?? []).map((/** @type {Told} */ one) => one.id).join());
  const drawn = (/** @type {string} */ ids) =>
    ring(states.value.cluster?.nodes ?? [], 0, signal(""), new Set(ids.split(",")));
  const toggle = (/** @type {Event} */ event) => {
    only.value = /** @type {HTMLInputElement} */ (event.target).checked;
  };
  const has_poor = () => (found.value?.object?.chunks ?? []).some(lacks);
  return [
    h("p", { class: "lead", "aria-live": "polite", hidden: () => Boolean(wrong.value) }, said),
    h("p", { class: "wrong", role: "alert", hidden: () => !wrong.value }, () => wrong.value),
    h(
      "label",
      { class: "choice", hidden: () => !has_poor() },
      h("input", { type: "checkbox", onchange: toggle }),
      () => `Only what lacks a copy${states.value.cluster?.coding ? " or a fragment" : ""}`,
    ),
    h(
      "div",
      { class: "way-part" },
      show(h("div", {}), rows),
      showFor(h("div", { class: "map", "aria-hidden": "true" }), owners, drawn),
    ),
    h(
      "button",
      {
        hidden: () => busy.value || !found.value?.object?.next,
        onclick: () => load((found.value?.object?.next ?? 0) + AT_ONCE),
      },
      "Look at more chunks",
    ),
  ];
}

/** A list to choose from: the drives, or the names in one. @param {string} bucket @param {string} prefix */
function choices(bucket, prefix) {
  const found = signal(/** @type {{name: string, href: string, more: string}[] | null} */ (null));
  const drives = async () => {
    const { buckets } = await ask("/v1/buckets");
    return buckets.map((/** @type {Told} */ one) => ({
      name: one.title || one.name,
      href: to("~control", "objects", one.name),
      more: "",
    }));
  };
  const names = async () => {
    const told = await ask(at(bucket, "objects") + query({ prefix, delimiter: "/", limit: SHOWN }));
    const entry = (/** @type {string} */ key, /** @type {string} */ more) => ({
      name: key.slice(prefix.length),
      href: to("~control", "objects", bucket, ...key.split("/")),
      more,
    });
    return [
      ...told.prefixes.map((/** @type {string} */ key) => entry(key, "")),
      ...told.objects.map((/** @type {Told} */ one) => entry(one.key, size(one.size))),
    ];
  };
  (bucket ? names() : drives()).then((all) => (found.value = all), () => (found.value = []));
  const rows = () => {
    if (!found.value) return "";
    if (!found.value.length) {
      return h(
        "p",
        { class: "soft" },
        bucket
          ? "There are no files that you may list. Type the path of one."
          : "You have no drive of your own. Type the name of any.",
      );
    }
    return h(
      "ul",
      { class: "choices" },
      ...found.value.map((one) =>
        h("li", {}, h("a", { href: one.href }, one.name), h("span", { class: "soft" }, one.more))
      ),
    );
  };
  return show(h("div", {}), rows);
}

export function objects() {
  const wanted = derived(() => JSON.stringify(place.value.slice(2)));
  return showFor(h("section", { class: "page-part" }), wanted, (path) => {
    const [bucket, ...parts] = JSON.parse(path);
    const key = parts.join("/");
    if (!bucket) {
      return [
        h("h1", {}, "Objects"),
        h("p", { class: "soft" }, "Which peers have the bytes of a file, and whether a copy is missing."),
        finder(),
        choices("", ""),
      ];
    }
    const is_object = key && !key.endsWith("/");
    return [
      h("h1", {}, key.split("/").filter(Boolean).pop() || bucket),
      finder([bucket, key].filter(Boolean).join("/")),
      ...(is_object ? way(bucket, key) : [choices(bucket, key)]),
    ];
  });
}
