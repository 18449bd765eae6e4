/** Shared by the lists of users and of tenants: pages, quotas, states. */

import { planned } from "../../buckets/change.js";
import { h, show } from "../../core/dom.js";
import { counted, size } from "../../core/format.js";
import { quoted } from "../../core/shell.js";
import { signal } from "../../core/signal.js";
import { bytesIn, countIn, understood } from "../../core/typed.js";
import { ask } from "../../link/api.js";
import { field } from "../../ui/dialog.js";
import { fail } from "../../ui/toast.js";
import { waiting } from "../../ui/waiting.js";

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
      const rows = state.value.rows.flatMap((one) => (one.name === name ? (now ? [{ ...one, ...now }] : []) : [one]));
      state.value = { ...state.value, rows };
    },
  };
}

/** A quota in words; "" without one. @param {One} limits */
export const quotaOf = (limits) =>
  [limits.bytes ? size(limits.bytes) : "", limits.objects ? counted(limits.objects, "object") : ""].filter(Boolean)
    .join(
      " and ",
    );

const BOUND = {
  user: "What this user stores, in all drives together,",
  tenant: "What all drives of this tenant hold together",
  bucket: "What this bucket holds",
};

/** Asks for a quota for `one`, and sets it. Resolves to what has changed; undefined if the dialog was closed.
 * @param {keyof typeof BOUND} kind @param {One} one @param {One} [held] The bytes and objects that are stored already. */
export function setQuota(kind, one, held) {
  const bytes = signal(one.limits.bytes ? size(one.limits.bytes) : "");
  const objects = signal(one.limits.objects ? String(one.limits.objects) : "");
  const before = bytes.value;
  const none = { placeholder: "no limit", autocomplete: "off" };
  const form = [
    field("Space", bytes, { ...none, autofocus: true }, () => understood(bytes.value)),
    field("Number of objects", objects, { ...none, inputmode: "numeric" }),
  ];
  const plan = () => {
    const [space, number] = [bytes.value === before ? one.limits.bytes : bytesIn(bytes.value), countIn(objects.value)];
    if (space === null) return { wrong: "Type a size like 500 GiB or 1.5 TiB." };
    if (number === null) return { wrong: "Type a whole number of objects." };
    const limits = {
      ...(space === one.limits.bytes ? {} : { bytes: space }),
      ...(number === one.limits.objects ? {} : { objects: number }),
    };
    const options = Object.entries(limits).map(([name, most]) =>
      `--quota${name === "bytes" ? "" : "-objects"} ${most || "none"}`
    );
    if (!options.length) return { wrong: "Type a size like 500 GiB, or nothing for no limit." };
    const quota = quotaOf({ bytes: space, objects: number });
    const full = held && ((space && held.bytes >= space) || (number && held.objects >= number));
    const says = [
      `${BOUND[kind]} ${
        quota ? `is limited to ${quota}. Old versions and unfinished uploads count` : "has no limit of its own"
      }.`,
      full ? `It is ${quotaOf(held)} already. Nothing is deleted, but nothing more can be stored.` : "",
    ];
    return { says, json: { limits }, command: `atoll ${kind} set ${quoted(one.name)} ${options.join(" ")}` };
  };
  return planned(
    { title: `Quota of ${one.name}`, form },
    plan,
    ({ json }) => ask(`/v1/${kind}s/${encodeURIComponent(one.name)}`, { method: "PATCH", json }),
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
  lapsed: ["lapsed", "mind"],
  invited: ["invited", "mind"],
});

/** A mark for accounts that are not active. @param {One} one */
export const stateOf = (one) => {
  const mark = one.state === "active" && ["lapsed", "invited"].find((name) => one[name]);
  const [word, look] = STATES[mark || one.state] ?? ["", ""];
  return word ? h("b", { class: look }, word) : "";
};
