/** Requests and latencies over time, with marks for the events that may explain them. The pointer, a finger or the arrow
 * keys show the values of one moment. */

import { h, s } from "../../core/dom.js";
import { count, time, when } from "../../core/format.js";
import { effect, signal } from "../../core/signal.js";
import { atOf, decades, marks, newest, placed, roundUp, runs, spanOf, ticks } from "./hour.js";

/** @typedef {import("./hour.js").Sample} Sample */
/** @typedef {import("./hour.js").Cause} Cause */
/** @typedef {{samples: Sample[], causes: Cause[], every_ms: number}} Data */

/** Heights in pixels, from the top: the marks' texts and below them that of the scale, the requests, a gap, the latencies, the axis
 * of time. */
const [LABELS, RATES, GAP, TIMES, AXIS] = [36, 108, 36, 72, 20];
const HEIGHT = LABELS + RATES + GAP + TIMES + AXIS;
const ERRORS_LEAST_PX = 3;
const TICK_PX = 90;
const MARK_NEAR_PX = 12;

/** @param {number | null} ms */
const latency = (ms) =>
  ms === null
    ? "none"
    : ms >= 1000
    ? `${(ms / 1000).toFixed(1)} s`
    : ms < 10
    ? `${ms.toFixed(1)} ms`
    : `${Math.round(ms)} ms`;
/** "last hour", "last 10 min". @param {Sample[]} samples */
export function spanWords(samples) {
  const minutes = spanOf(samples) / 60_000;
  return minutes < 60 && samples.length ? `last ${minutes} min` : "last hour";
}
/** A rate with one decimal below 10. @param {number} rate */
export const rateOf = (rate) => count(rate < 9.95 ? Math.round(rate * 10) / 10 : Math.round(rate));

/** The scales of the drawing: they turn times and values into pixels. @param {Data} data @param {number} width */
function scales({ samples }, width) {
  const span = spanOf(samples);
  const to = atOf(/** @type {Sample} */ (samples.at(-1)));
  const top = roundUp(Math.max(...samples.map((one) => one.requests)));
  const [low, high] = decades(samples);
  const floor = LABELS + RATES;
  return {
    from: to - span,
    to,
    top,
    low,
    high,
    x: (/** @type {number} */ at) => width - ((to - at) / span) * width,
    rate: (/** @type {number} */ value) => floor - (value / top) * RATES,
    took: (/** @type {number} */ ms) =>
      floor + GAP + TIMES * (1 - (Math.log10(Math.max(ms, 10 ** low)) - low) / (high - low)),
  };
}

/** @param {[number, number][]} points */
const path = (points) => points.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L");

/** A line through some values, with gaps where there are none.
 * @param {Sample[][]} found @param {(one: Sample) => [number, number] | null} point @param {string} look */
function line(found, point, look) {
  const pieces = found.flatMap((run) => {
    /** @type {[number, number][][]} */
    const parts = [[]];
    for (const one of run) {
      const at = point(one);
      if (at) parts.at(-1)?.push(at);
      else if (parts.at(-1)?.length) parts.push([]);
    }
    return parts.filter((part) => part.length);
  });
  // A line through a single value has a length of 0: its round ends make a dot.
  return s("path", { class: look, d: pieces.map((part) => `M${path(part)}${part.length > 1 ? "" : "h0"}`).join("") });
}

/** Explains the lines of the latencies, with their newest values. @param {Sample[]} samples @param {number} width */
function legend(samples, width) {
  const [reads, writes] = [newest(samples, "get"), newest(samples, "put")];
  return s(
    "text",
    { class: "key", x: width, y: LABELS + RATES + GAP - 10 },
    reads === null && writes === null ? "" : "99 % within ",
    s("tspan", { class: "reads" }, reads === null ? "— no reads " : `— reads ${latency(reads)} `),
    s("tspan", { class: "writes" }, writes === null ? "┄ no writes" : `┄ writes ${latency(writes)}`),
  );
}

/** The chart as an SVG: requests and errors above, latencies below, causes as vertical marks.
 * @param {Data} data @param {number} width */
function drawing(data, width) {
  const at = scales(data, width);
  const found = runs(data.samples, data.every_ms);
  const base = LABELS + RATES;
  const area = (/** @type {(one: Sample) => number} */ height) =>
    found.map((run) => {
      const points = run.map((one) => /** @type {[number, number]} */ ([at.x(atOf(one)), height(one)]));
      const [first, last] = [points[0]?.[0] ?? 0, points.at(-1)?.[0] ?? 0];
      return `M${first.toFixed(1)} ${base}L${path(points)}L${last.toFixed(1)} ${base}Z`;
    }).join("");
  const errors = data.samples.filter((one) => one.errors > 0).map((one) => {
    const [x, y] = [at.x(atOf(one)), Math.min(at.rate(one.errors), base - ERRORS_LEAST_PX)];
    return `M${x.toFixed(1)} ${base}V${y.toFixed(1)}`;
  });
  const level = (/** @type {number} */ y) => s("path", { class: "level", d: `M0 ${y.toFixed(1)}H${width}` });
  const scale = (/** @type {number} */ y, /** @type {string} */ text) =>
    s("text", { class: "scale", x: 0, y: (y - 4).toFixed(1) }, text);
  const levels = Array.from({ length: at.high - at.low + 1 }, (_, step) => 10 ** (at.low + step));
  return s(
    "svg",
    { width, height: HEIGHT, viewBox: `0 0 ${width} ${HEIGHT}`, "aria-hidden": "true" },
    s("path", { class: "area", d: area((one) => at.rate(one.requests)) }),
    level(at.rate(at.top)),
    ...levels.map((ms) => level(at.took(ms))),
    s("path", { class: "level base", d: `M0 ${base}H${width}` }),
    line(found, (one) => [at.x(atOf(one)), at.rate(one.requests)], "line"),
    s("path", { class: "errors", d: errors.join("") }),
    line(found, (one) => (one.put.p99_ms === null ? null : [at.x(atOf(one)), at.took(one.put.p99_ms)]), "line second"),
    line(found, (one) => (one.get.p99_ms === null ? null : [at.x(atOf(one)), at.took(one.get.p99_ms)]), "line"),
    ...placed(marks(data.causes, at.x), width).flatMap((mark) => [
      s("path", {
        class: `mark ${mark.look}`,
        d: `M${mark.x.toFixed(1)} ${mark.label ? 2 : LABELS - 4}V${HEIGHT - AXIS}`,
      }),
      mark.label
        ? s(
          "text",
          { class: `cause ${mark.look} ${mark.label}`, x: mark.x + (mark.label === "end" ? -6 : 6), y: 13 },
          mark.text,
        )
        : "",
    ]),
    // After the marks, so that none crosses out a text.
    legend(data.samples, width),
    scale(at.rate(at.top), `${rateOf(at.top)} a second`),
    ...levels.map((ms) => scale(at.took(ms), latency(ms).replace(".0", ""))),
    ...ticks(at.from, at.to, width / TICK_PX).filter((tick) => at.x(tick) > 18 && at.x(tick) < width - 18).map((tick) =>
      s("text", { class: "axis", x: at.x(tick).toFixed(1), y: HEIGHT - 5 }, when(tick))
    ),
  );
}

/** The values of one moment, and the causes near it, in words.
 * @param {Sample} one @param {Cause[]} causes @returns {[string, string][]} */
function facts(one, causes) {
  const took = (/** @type {import("./hour.js").Latency} */ of) =>
    of.p50_ms === null ? "none" : `half ${latency(of.p50_ms)}, 99 % ${latency(of.p99_ms)}`;
  return [
    ["Requests", `${rateOf(one.requests)}/s`],
    ...(one.errors ? [/** @type {[string, string]} */ (["Errors", `${rateOf(one.errors)}/s`])] : []),
    ["Reads", took(one.get)],
    ["Writes", took(one.put)],
    ...causes.map((cause) => /** @type {[string, string]} */ ([time(cause.at), cause.text])),
  ];
}

/** The whole chart in a sentence, for screen readers. @param {Data} data */
function summary({ samples, causes }) {
  const last = samples.at(-1);
  if (!last) return "";
  const most = Math.max(...samples.map((one) => one.requests));
  const told = causes.map((cause) => `${time(cause.at)} ${cause.text}`);
  return `In the ${spanWords(samples)}: ${rateOf(last.requests)} requests a second, ${rateOf(most)} at most. ${
    told.length ? `Marked: ${told.join(", ")}.` : "Nothing is marked."
  }`;
}

/** The chart, which is drawn again when its data or its width changes.
 * @param {() => Data} read Live; has at least one sample. */
export function chart(read) {
  const width = signal(0);
  /** The index of the sample that is pointed at; null if none is. */
  const chosen = signal(/** @type {number | null} */ (null));
  const picture = h("div", { class: "picture" });
  const tip = h("div", { class: "tip", "aria-hidden": "true" });
  const hair = h("i", { class: "hair" });
  effect(() => {
    if (width.value) picture.replaceChildren(drawing(read(), width.value));
  });

  const pick = () => {
    const data = read();
    const index = chosen.value;
    const one = index === null ? undefined : data.samples[Math.min(index, data.samples.length - 1)];
    if (!one) return null;
    const { x } = scales(data, width.value);
    const causes = data.causes.filter((cause) => Math.abs(x(cause.at) - x(atOf(one))) < MARK_NEAR_PX);
    return { one, x: x(atOf(one)), told: facts(one, causes) };
  };
  effect(() => {
    const found = pick();
    tip.hidden = hair.hidden = !found;
    if (!found) return;
    tip.className = found.x > width.value / 2 ? "tip before" : "tip";
    hair.style.setProperty("left", `${found.x}px`);
    tip.style.setProperty("left", `${found.x}px`);
    tip.replaceChildren(
      h("b", {}, time(atOf(found.one))),
      h("dl", {}, ...found.told.flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])),
    );
  });

  const point = (/** @type {Event} */ event) => {
    const { clientX } = /** @type {PointerEvent} */ (event);
    const data = read();
    const { x } = scales(data, width.value);
    const px = clientX - picture.getBoundingClientRect().left;
    const distances = data.samples.map((one) => Math.abs(x(atOf(one)) - px));
    chosen.value = distances.indexOf(Math.min(...distances));
  };
  const leave = () => {
    chosen.value = null;
  };
  const step = (/** @type {Event} */ event) => {
    const { key } = /** @type {KeyboardEvent} */ (event);
    const last = read().samples.length - 1;
    const from = chosen.value ?? last;
    const wanted = {
      ArrowLeft: from - 1,
      ArrowDown: from - 1,
      ArrowRight: from + 1,
      ArrowUp: from + 1,
      PageDown: from - 30,
      PageUp: from + 30,
      Home: 0,
      End: last,
    }[key];
    if (wanted === undefined) return;
    event.preventDefault();
    chosen.value = Math.max(0, Math.min(last, wanted));
  };
  const spoken = () => {
    const found = pick();
    if (!found) return summary(read());
    return `${time(atOf(found.one))}: ${found.told.map((pair) => pair.join(" ")).join("; ")}`;
  };
  const plot = h(
    "div",
    {
      class: "chart",
      role: "slider",
      tabindex: 0,
      "aria-label": "Requests and latencies; arrow keys go through the time",
      "aria-valuemin": 0,
      "aria-valuemax": () => read().samples.length - 1,
      "aria-valuenow": () => chosen.value ?? read().samples.length - 1,
      "aria-valuetext": spoken,
      onpointermove: point,
      onpointerdown: point,
      onpointerleave: leave,
      onkeydown: step,
      onblur: leave,
    },
    picture,
    hair,
    tip,
  );
  new ResizeObserver(() => {
    width.value = Math.floor(plot.clientWidth);
  }).observe(plot);
  return plot;
}
