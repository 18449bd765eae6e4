/** Suggests recipients. They come only from the shares that the user has made or received, and what is typed is not sent
 * anywhere, so no other account can be discovered. */

import { h, show } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { plain } from "../../core/plain.js";
import { received } from "../drives/received.js";
import { recipient } from "./reach.js";
import { own } from "./shared.js";

/** @typedef {import("./reach.js").Recipient} Recipient */

const MAX_SHOWN = 6;

/** @param {{value: string}} typed @param {(to: Recipient) => boolean} has Whether it has the files already.
 * @param {(to: Recipient) => void} choose */
export function suggestions(typed, has, choose) {
  const button = (/** @type {[string, Recipient]} */ [name, to]) =>
    h("button", { type: "button", onclick: () => choose(to) }, icon(to.group ? "people" : "person"), name);
  return show(h("div", { class: "suggestions", role: "group", "aria-label": "Suggestions" }), () => {
    const senders = received.value.flatMap(({ user }) => user && user !== "root" ? { user } : []);
    /** @type {Recipient[]} */
    const all = [...(own.value ?? []).flatMap((one) => one.to ?? []), ...senders];
    const text = plain(typed.value.trim());
    const matching = all.filter((to) => plain(to.user ?? to.group ?? "").includes(text));
    const byName = new Map(matching.map((to) => [recipient(to).replace(/^the group/, "Group"), to]));
    return [...byName].filter(([, to]) => !has(to)).slice(0, MAX_SHOWN).map(button);
  });
}
