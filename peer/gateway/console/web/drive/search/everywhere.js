/** Search: the names in all drives, and in all that is shared with the user. */

import { h, showFor } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { shortcut } from "../../core/keys.js";
import { place, to } from "../../core/route.js";
import { ended, signal } from "../../core/signal.js";
import { drives } from "../drives/drives.js";
import { received, unread } from "../drives/received.js";
import { folderAround } from "../listing/names.js";
import { survey } from "../listing/survey.js";
import { hitList, MAX_HITS, objectsOf, withShares } from "./across.js";
import { TYPED_MS } from "./field.js";
import { hitsIn } from "./matcher.js";

/** The hits in these drives and in the shares. @param {string} text @param {import("./across.js").Source[]} own */
function results(text, own) {
  const { found, busy, state } = survey((notes) => withShares(own, notes), (notes) => {
    /** @type {import("./across.js").Hit[]} */
    const hits = [];
    return {
      async *read(source, stop) {
        if (hits.length > MAX_HITS) return;
        const [root, folders] = [folderAround(source.share?.key ?? source.share?.prefix ?? ""), new Set()];
        for await (const objects of objectsOf(source, stop, notes)) {
          hits.push(...hitsIn(objects, root, text, folders).map((hit) => ({ ...hit, source })));
          if (hits.length > MAX_HITS) return void notes.push(`These are the first ${MAX_HITS} hits. Type more words.`);
          yield objects.length;
        }
      },
      found: () => hits.slice(0, MAX_HITS),
    };
  }, () => true);
  const hidden = () => busy.value || Boolean(found.value?.length);
  return [state, h("p", { class: "soft", hidden }, `No name matches “${text}”.`), hitList(found)];
}

/** Stands below the hits of one drive. @param {string} text */
export function sharedHits(text) {
  const hidden = () => !received.value.length && !unread.value;
  return h("section", { class: "table-page shared-hits", hidden }, h("h2", {}, "Shared with me"), results(text, []));
}

/** The field is not built anew for another text, because a phone would close its keyboard. @param {string} first */
export function searchPage(first) {
  const text = signal(first);
  let timer = 0;
  const search = () => {
    text.value = input.value.trim();
    if (!location.hash.startsWith(to("~search"))) return;
    place.value[1] = text.value; // in place, so that the page stays, also when the viewer closes
    history.replaceState(null, "", to("~search", text.value));
  };
  const oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(search, TYPED_MS);
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    search();
    input.blur();
  };
  const label = "Search your files and shared files";
  const input = /** @type {HTMLInputElement} */ (
    h("input", { type: "search", value: first, placeholder: label, "aria-label": label, oninput })
  );
  ended(() => clearTimeout(timer));
  ended(shortcut("/", "Find", () => input.focus()));
  if (!first) queueMicrotask(() => input.focus());
  return h(
    "section",
    { class: "table-page" },
    h("form", { class: "search everywhere", role: "search", onsubmit }, icon("search"), input),
    showFor(h("div"), text, (words) => words && results(words, drives.value ?? [])),
  );
}
