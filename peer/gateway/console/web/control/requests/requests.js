/** The requests of the last hour: first all samples that the peers keep, then each new one from the events. */

import { h, show } from "../../core/dom.js";
import { time } from "../../core/format.js";
import { effect, signal, untracked } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { journal, states } from "../../link/events.js";
import { chart, rateOf, spanWords } from "./chart.js";
import { folded } from "../log/folding.js";
import { atOf, causes, extended, spanOf } from "./hour.js";

/** @typedef {import("./hour.js").Sample} Sample */

const EVERY_MS = 10_000;
const LATE_MS = 35_000;
/** The samples of the last hour. They are kept while other pages are open. */
const samples = signal(/** @type {Sample[]} */ ([]));
/** Why there are no samples, or which peers' latencies are missing; "" if nothing is. */
const missing = signal("");
let asking = false;

/** Loads all samples that the peers keep. Does nothing while it is loading already. */
async function load() {
  if (asking) return;
  asking = true;
  try {
    const told = await ask("/v1/cluster/history");
    samples.value = told.samples;
    const names = told.failed.map((/** @type {{node: string}} */ one) => one.node);
    missing.value = names.length ? `No latencies from ${names.join(", ")}.` : "";
  } catch {
    missing.value = "";
  } finally {
    asking = false;
  }
}

/** Adds a new sample. If some before it are missing, loads all of them again. @param {Sample | undefined} fresh */
function take(fresh) {
  const last = samples.value.at(-1);
  if (!fresh || (last && atOf(fresh) <= atOf(last))) return;
  if (last && atOf(fresh) - atOf(last) < 1.5 * EVERY_MS) samples.value = extended(samples.value, fresh);
  else load();
}

export function requests() {
  load();
  effect(() => {
    const fresh = /** @type {Sample | undefined} */ (states.value.history);
    untracked(() => take(fresh));
  });
  const data = () => {
    const all = samples.value;
    const from = atOf(/** @type {Sample} */ (all.at(-1))) - spanOf(all);
    return { samples: all, causes: causes(folded(journal.value), from), every_ms: EVERY_MS };
  };
  const figures = () => {
    const told = states.value.requests;
    if (!told) return "";
    const last = samples.value.at(-1);
    const late = last && Date.parse(told.time) - atOf(last) > LATE_MS ? `; below as of ${time(atOf(last))}` : "";
    return `${rateOf(told.all)} a second, ${told.errors ? `${rateOf(told.errors)} errors` : "no errors"}${late}`;
  };
  const any = signal(false);
  effect(() => {
    any.value = samples.value.length > 0;
  });
  return h(
    "section",
    { class: "hour" },
    h(
      "header",
      {},
      h("h2", {}, () => `Requests, ${spanWords(samples.value)}`),
      h("span", { class: "soft" }, figures),
    ),
    show(
      h("div", {}),
      () =>
        any.value
          ? untracked(() => chart(data))
          : h("p", { class: "soft none" }, () => missing.value || "The first figures come within 20 seconds."),
    ),
    h("small", { class: "soft", hidden: () => !missing.value || !any.value }, missingWords),
  );
}

const missingWords = () => missing.value;
