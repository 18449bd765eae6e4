/** The stored data of the last 30 days, a bar for each, and how fast it grows. The peers make the forecast. */

import { h, show } from "../../core/dom.js";
import { DAY_MS, size } from "../../core/format.js";
import { derived } from "../../core/signal.js";
import { states } from "../../link/events.js";
import { usedSize } from "../health/standing.js";

const DAYS = 30;
const WEEK = 7;
const date = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "short", timeZone: "UTC" });

/** @param {Record<string, any>} room */
function trend({ daily_bytes: sizes, growth_bytes: growth, full_in_days: days }) {
  if (!growth) return sizes.length <= WEEK + 1 ? "a forecast needs a week" : "no steady growth";
  const full = days ? `; full in about ${days === 1 ? "1 day" : `${days} days`}` : "";
  return `grows by about ${size(growth)} a day${full}`;
}

/** @param {number[]} sizes The last is today's. @param {number} today Days since 1970. */
function bars(sizes, today) {
  const top = Math.max(...sizes);
  const day = (/** @type {number} */ ago) => date.format((today - ago) * DAY_MS);
  const bar = (/** @type {number} */ bytes, /** @type {number} */ at) => {
    const ago = sizes.length - 1 - at;
    const words = `${day(ago)}: ${usedSize(bytes)}`;
    return h(
      "li",
      { title: words, "aria-label": words, style: { "grid-column": String(DAYS + 1 - ago) } },
      h("i", { style: { height: `${(100 * bytes) / (top || 1)}%` } }),
    );
  };
  return [
    h("div", { class: "ends" }, usedSize(top)),
    h("ol", {}, ...sizes.map(bar)),
    h("div", { class: "ends" }, h("span", {}, day(DAYS)), h("span", {}, day(DAYS / 2)), h("span", {}, "Today")),
  ];
}

/** Hidden while the peer reports no sizes. */
export function growth() {
  const room = () => states.value.cluster?.room ?? {};
  const sizes = () => room().daily_bytes ?? [];
  const today = () => Math.floor(Date.parse(states.value.cluster?.time) / DAY_MS);
  const drawn = derived(() => (sizes().length ? JSON.stringify([sizes(), today()]) : ""));
  const figures = () => (sizes().length ? `${usedSize(sizes().at(-1))} today, ${trend(room())}` : "");
  const picture = () => {
    if (!drawn.value) return "";
    const [all, day] = JSON.parse(drawn.value);
    return bars(all, day);
  };
  return h(
    "section",
    { class: "growth", hidden: () => !drawn.value },
    h("header", {}, h("h2", {}, `Stored data, last ${DAYS} days`), h("span", { class: "soft" }, figures)),
    show(h("div", {}), picture),
  );
}
