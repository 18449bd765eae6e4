/** Prepares the requests of the last hour for drawing. Pure. */

/** @typedef {{per_second: number, p50_ms: number | null, p99_ms: number | null}} Latency */
/** The figures of the whole cluster for ten seconds, as the API lists them.
 * @typedef {{time: string, peers: number, requests: number, errors: number, get: Latency, put: Latency}} Sample */
/** An event that may explain a change of the figures. `look`: act, mind or fine.
 * @typedef {{at: number, look: string, text: string}} Cause */
/** Causes that share one mark, at the place of the first.
 * @typedef {{x: number, look: string, text: string, causes: Cause[]}} Mark */
/** `label`: where the text of a mark stands: to its right (`start`), to its left (`end`), or nowhere ("").
 * @typedef {Mark & {label: "" | "start" | "end"}} Placed */

const MINUTE_MS = 60_000;
/** The chart shows the shortest of these spans that holds all samples, so that a young cluster fills it, too. */
const SPANS_MS = [10 * MINUTE_MS, 30 * MINUTE_MS, 60 * MINUTE_MS];
const LOOKS = ["fine", "mind", "act"];
/** Marks that are nearer to each other become one, because their lines could not be told apart. */
const NEAR_PX = 9;
const CHARACTER_PX = 7.2;
const PADDING_PX = 14;

/** @param {{time: string}} sample */
export const atOf = (sample) => Date.parse(sample.time);

/** Adds a sample, and drops those that are older than the longest span. @param {Sample[]} samples @param {Sample} fresh */
export function extended(samples, fresh) {
  const from = atOf(fresh) - /** @type {number} */ (SPANS_MS.at(-1));
  return [...samples.filter((one) => atOf(one) > from && atOf(one) < atOf(fresh)), fresh];
}

/** The newest 99th percentile of reads or writes in the last minute, in ms; null if there were none.
 * @param {Sample[]} samples @param {"get" | "put"} kind */
export function newest(samples, kind) {
  const from = atOf(/** @type {Sample} */ (samples.at(-1))) - MINUTE_MS;
  return samples.findLast((one) => atOf(one) > from && one[kind].p99_ms !== null)?.[kind].p99_ms ?? null;
}

/** The span of time to show, in milliseconds. @param {Sample[]} samples */
export function spanOf(samples) {
  const [first, last] = [samples[0], samples.at(-1)];
  const passed = first && last ? atOf(last) - atOf(first) : 0;
  return SPANS_MS.find((span) => span >= passed) ?? /** @type {number} */ (SPANS_MS.at(-1));
}

/** Divides the samples into runs without gaps. @param {Sample[]} samples @param {number} every_ms */
export function runs(samples, every_ms) {
  /** @type {Sample[][]} */
  const found = [];
  for (const one of samples) {
    const run = found.at(-1);
    const last = run?.at(-1);
    if (run && last && atOf(one) - atOf(last) < 1.5 * every_ms) run.push(one);
    else found.push([one]);
  }
  return found;
}

/** The mark for an entry of the journal that may explain a change: a peer that dies or comes back, a change of the ring,
 * a disk that takes no writes. null for other entries.
 * @param {{code: string, about: string[], names: string[]}} entry @returns {[string, string] | null} look and text */
function explained({ code, about: [about], names }) {
  if (code === "disk_full") return ["act", `${names[0]} full`];
  if (code === "disk_read_only") return ["act", `${names[0]} read-only`];
  if (!about) return null;
  if (code === "peer_dead") return ["act", `${about} dead`];
  if (code === "peer_left") return ["mind", `${about} stops`];
  if (code === "peer_alive" || code === "peer_restarted") return ["fine", `${about} back`];
  return code.startsWith("ring_") ? ["mind", about] : null;
}

/** The causes among the events since `from`, the oldest first.
 * @param {{at: number, code: string, about: string[], names: string[]}[]} events The newest first. @param {number} from */
export function causes(events, from) {
  /** @type {Cause[]} */
  const found = [];
  for (const event of events) {
    const [look, text] = (event.at >= from && explained(event)) || [];
    if (!look || !text) continue;
    const next = found.at(-1);
    // Some peers report that it was restarted, others that it is alive again: both are one cause.
    if (next?.text === text && next.at - event.at < MINUTE_MS) next.at = event.at;
    else found.push({ at: event.at, look, text });
  }
  return found.reverse();
}

/** The worst cause; of equal ones the last. @param {Cause[]} some */
function worstOf(some) {
  return some.reduce((a, b) => (LOOKS.indexOf(b.look) >= LOOKS.indexOf(a.look) ? b : a));
}

/** The marks to draw. Those that are too near to each other become one, which shows the worst of its causes.
 * @param {Cause[]} found @param {(at: number) => number} x @returns {Mark[]} */
export function marks(found, x) {
  /** @type {{x: number, causes: Cause[]}[]} */
  const groups = [];
  for (const cause of found) {
    const group = groups.at(-1);
    if (group && x(cause.at) - group.x < NEAR_PX) group.causes.push(cause);
    else groups.push({ x: x(cause.at), causes: [cause] });
  }
  return groups.map((group) => {
    const worst = worstOf(group.causes);
    const more = group.causes.length > 1 ? ` +${group.causes.length - 1}` : "";
    return { ...group, look: worst.look, text: worst.text + more };
  });
}

/** Gives a text to as many marks as fit into one line: to the worst first, and among these to the newest.
 * @param {Mark[]} found @param {number} width @returns {Placed[]} */
export function placed(found, width) {
  /** @type {[number, number][]} */
  const taken = [];
  const free = (/** @type {number} */ from, /** @type {number} */ to) =>
    from >= 0 && to <= width && taken.every(([a, b]) => to <= a || from >= b);
  const order = [...found].sort((a, b) => LOOKS.indexOf(b.look) - LOOKS.indexOf(a.look) || b.x - a.x);
  /** @type {Map<Mark, "start" | "end">} */
  const labels = new Map();
  for (const mark of order) {
    const room = mark.text.length * CHARACTER_PX + PADDING_PX;
    if (free(mark.x - room, mark.x)) {
      labels.set(mark, "end");
      taken.push([mark.x - room, mark.x]);
    } else if (free(mark.x, mark.x + room)) {
      labels.set(mark, "start");
      taken.push([mark.x, mark.x + room]);
    }
  }
  return found.map((mark) => ({ ...mark, label: labels.get(mark) ?? "" }));
}

/** A round number that is not below the value: the top of a scale. @param {number} value */
export function roundUp(value) {
  const ten = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return (/** @type {number} */ ([1, 2, 5, 10].find((step) => step * ten >= value))) * ten;
}

/** The exponents of the powers of ten, in ms, between which all latencies lie.
 * @param {Sample[]} samples @returns {[number, number]} */
export function decades(samples) {
  const known = samples.flatMap((one) => [one.get.p99_ms, one.put.p99_ms]).filter((ms) => ms !== null);
  const [least, most] = [Math.max(0.1, Math.min(...known)), Math.max(0.1, ...known)];
  const from = known.length ? Math.floor(Math.log10(least)) : 0;
  return [from, Math.max(from + 1, known.length ? Math.ceil(Math.log10(most)) : 1)];
}

/** Times for the labels of the axis: full minutes, evenly spread.
 * @param {number} from @param {number} to @param {number} most How many there is room for. */
export function ticks(from, to, most) {
  const steps = [1, 2, 5, 10, 15, 30, 60].map((minutes) => minutes * MINUTE_MS);
  const step = steps.find((one) => (to - from) / one <= most) ?? 60 * MINUTE_MS;
  const found = [];
  for (let at = Math.ceil(from / step) * step; at <= to; at += step) found.push(at);
  return found;
}
