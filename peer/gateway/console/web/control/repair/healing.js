/** The four ways in which the cluster heals itself, in the peers' words. */

import { h } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { states } from "../../link/events.js";

/** @typedef {Record<string, any>} Told */

/** Empty until the first rates have arrived. @returns {Told[]} */
const mechanisms = () => states.value.requests?.self_healing ?? [];

/** @param {{value: Told}} mechanism */
function tile(mechanism) {
  const { title, purpose } = mechanism.value;
  const look = () => (mechanism.value.active || mechanism.value.look !== "fine" ? mechanism.value.look : "rest");
  return h(
    "li",
    {},
    h("b", {}, title),
    h("p", { class: () => `state ${look()}`, hidden: () => !mechanism.value.now }, () => mechanism.value.now),
    h("p", {}, () => mechanism.value.total),
    h("p", { class: "soft" }, purpose),
  );
}

export function selfHealing() {
  return h(
    "section",
    { class: "healing", hidden: () => !mechanisms().length },
    h("header", {}, h("h2", {}, "Self-healing")),
    each(h("ul", {}), mechanisms, (mechanism) => mechanism.name, tile),
  );
}
