/** Shared by the lists of users and of tenants: pages, quotas, states. */

import { h, show } from "../core/dom.js";
import { counted, size } from "../core/format.js";
import { signal } from "../core/signal.js";
import { ask } from "../link/api.js";
import { dialog, field } from "../ui/dialog.js";
import { fail } from "../ui/toast.js";
import { waiting } from "../ui/waiting.js";
import { bytesIn, countIn } from "./quota.js";

/** @typedef {Record<string, any>} One */

const PAGE = 100;

/** A long list that is loaded page by page from `path`, and can be searched. `kind` is the field of the answer that has
 * the rows.
 * @param {string} path @param {string} kind */
export function paged(path, kind) {
  const state = signal(/** @type {{rows: One[], next: string} | null} */ (null));
  let text = "";
  let turn = 0;
  /** Loads the list from its beginning, or another page of it. @param {boolean} [anew] */
  const load = async (anew = true) => {
    turn += 1;
    const mine = turn;
    const rows = anew ? [] : [...(state.value?.rows ?? [])];
    const wanted = rows.length + PAGE;
    let next = anew ? "" : state.value?.next ?? "";
    do { // a page may be empty and still have a next one
      const told = await ask(
        `${path}?${new URLSearchParams({ search: text, limit: String(wanted - rows.length), after: next })}`,
      );
      if (mine !== turn) return;
      rows.push(...told[kind]);
      next = told.next ?? "";
    } while (next && rows.length < wanted);
    state.value = { rows, next };
  };
  return {
    state,
    load: (/** @type {boolean} */ anew = true) => load(anew).catch(fail),
    search(/** @type {string} */ wanted) {
      text = wanted;
      return load().catch(fail);
    },
    /** Replaces a row by its new state; null removes the row. @param {string} name @param {One | null} now */
    put(name, now) {
      if (!state.value) return;
      const rows = state.value.rows.flatMap((one) => (one.name === name ? (now ? [now] : []) : [one]));
      state.value = { ...state.value, rows };
    },
  };
}

/** A quota in words; "" without one. @param {One} limits */
export const quotaOf = (limits) =>
  [limits.bytes ? size(limits.bytes) : "", limits.objects ? counted(limits.objects, "file") : ""].filter(Boolean).join(
    ", ",
  );

/** Asks for a quota for the user or tenant `one`, and sets it. `what` explains the quota in the dialog. Resolves to the
 * changed account; undefined if the dialog was closed.
 * @param {string} path @param {One} one @param {string} what @param {number} [held] Bytes that are stored already. */
export async function setQuota(path, one, what, held = 0) {
  const bytes = signal(one.limits.bytes ? size(one.limits.bytes) : "");
  const objects = signal(one.limits.objects ? String(one.limits.objects) : "");
  const before = bytes.value;
  const wanted = () => (bytes.value === before ? one.limits.bytes : bytesIn(bytes.value));
  const meant = () => {
    const found = wanted();
    if (found === null) return "Type a size like 500 GB or 1.5 TB.";
    if (!found) return "No limit.";
    return found < held ? `${size(held)} are stored already: nothing more can be added.` : `Up to ${size(found)}.`;
  };
  return dialog(
    `Quota of ${one.name}`,
    [
      h("p", {}, what),
      field(
        "Space",
        bytes,
        { autofocus: true, placeholder: "no limit", autocomplete: "off" },
        h("span", { role: "status" }, meant),
      ),
      field("Number of files", objects, { inputmode: "numeric", placeholder: "no limit", autocomplete: "off" }),
    ],
    () =>
      ask(`${path}/${encodeURIComponent(one.name)}`, {
        method: "PATCH",
        json: { limits: { bytes: wanted(), objects: countIn(objects.value) } },
      }),
    { does: "Set it", ready: () => wanted() !== null && countIn(objects.value) !== null },
  );
}

/** The table of a list, with a button that loads more rows.
 * @param {ReturnType<typeof paged>} list @param {string} noun @param {string[][]} heads @param {(one: One) => Element} row */
export function table(list, noun, heads, row) {
  return show(h("div", {}), () => {
    const known = list.state.value;
    if (!known) return waiting();
    if (!known.rows.length) return h("p", { class: "none soft" }, `No ${noun} has such a name.`);
    return [
      h(
        "table",
        {},
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            ...heads.map(([name, look]) =>
              h(name ? "th" : "td", { scope: name ? "col" : null, class: look }, name ?? "")
            ),
          ),
        ),
        h("tbody", {}, ...known.rows.map(row)),
      ),
      known.next
        ? h("p", { class: "more-rows" }, h("button", { onclick: () => list.load(false) }, "Show more"))
        : h("p", { class: "soft more-rows" }, counted(known.rows.length, noun)),
    ];
  });
}

const STATES = /** @type {Record<string, [string, string]>} */ ({
  new: ["not confirmed", "mind"],
  disabled: ["disabled", "act"],
  deleting: ["being deleted", "mind"],
});

/** A mark for accounts that are not active. @param {One} one */
export const stateOf = (one) => {
  const [word, look] = STATES[one.state] ?? ["", ""];
  return word ? h("b", { class: look }, word) : "";
};
