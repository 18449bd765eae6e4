/** The latest requests that the peers have refused, and why. The newest comes first. */

import { seen } from "../../core/clock.js";
import { h } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, exactly, time, when } from "../../core/format.js";
import { ended, signal } from "../../core/signal.js";
import { ask, Problem } from "../../link/api.js";
import { paused } from "../../link/events.js";
import { requestOf, senderOf, withLines } from "./refusal-rows.js";

/** @typedef {import("./refusal-rows.js").Row} Row */

const EVERY_MS = 2_000;
const TOO_OLD = "This peer's version keeps no refusals. Upgrade it, or open this page at an upgraded peer.";

/** @param {{value: Row}} row */
function item(row) {
  const { line, more } = row.value;
  const at = Date.parse(line.time);
  const today = new Date(at).toDateString() === new Date().toDateString();
  const details = [senderOf(line), `${line.status} ${line.error ?? ""} at ${line.peer}`.replace("  ", " ")];
  return h(
    "li",
    {},
    h("time", { datetime: line.time, title: exactly(at) }, today ? "" : `${when(at)} `, time(at)),
    h(
      "span",
      {},
      h("b", {}, requestOf(line)),
      h("span", {}, line.cause ?? ""),
      h("small", { class: "soft" }, details.join("; "), more ? `; at least ${count(more + 1)} times` : ""),
    ),
  );
}

export function refusals() {
  const rows = signal(/** @type {Row[] | null} */ (null));
  const missing = signal("");
  let [after, isOpen] = ["", true];
  ended(() => {
    isOpen = false;
  });
  const load = async () => {
    const page = await ask("/v1/trace", { method: "POST", json: { errors: true, after } });
    after = page.next;
    rows.value = withLines(rows.value ?? [], page.requests);
    missing.value = page.failed
      .map((/** @type {{node: string, message: string}} */ one) => `Nothing from ${one.node}: ${one.message}.`)
      .join(" ");
  };
  (async () => {
    while (isOpen) {
      try {
        if (!paused.value || !rows.value) await load();
      } catch (error) {
        if (!(error instanceof Problem)) throw error;
        missing.value = error.code === "NoSuchPath" ? TOO_OLD : error.message;
        if (error.status === 401 || error.status === 403) return;
      }
      await new Promise((go) => setTimeout(go, EVERY_MS));
      await seen();
    }
  })();
  return h(
    "section",
    { class: "log long refused-requests" },
    h("h1", {}, "Refusals"),
    h(
      "p",
      { class: "soft" },
      "The latest requests that the peers have refused, and why. To see all requests, run ",
      h("code", {}, "atoll trace"),
      ".",
    ),
    h("p", { class: "notice-line", hidden: () => !missing.value }, () => missing.value),
    each(h("ol", { tabindex: 0, "aria-label": "Refusals" }), () => rows.value ?? [], (row) => row.id, item),
    h(
      "p",
      { class: "soft", hidden: () => rows.value?.length !== 0 },
      "Nothing has been refused since the peers started.",
    ),
  );
}
