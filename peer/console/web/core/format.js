/** Sizes, times and counts for people, in the format of the browser's language. */

export const DAY_MS = 86_400_000;
const UNITS = ["B", "KB", "MB", "GB", "TB", "PB"];
const number = new Intl.NumberFormat();
const lists = new Intl.ListFormat("en-GB");
const clock = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit" });
const seconds = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const day = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "short" });
const dayOfYear = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "short", year: "numeric" });
const full = new Intl.DateTimeFormat(undefined, { dateStyle: "long", timeStyle: "medium" });

/** @param {number} value */
export const count = (value) => number.format(value);

/** "a, b and c". @param {string[]} words */
export const listed = (words) => lists.format(words);

/** "1 file", "3 files". @param {number} value @param {string} noun */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Three digits at most: 812 MB, 4.2 GB. With `binary`, as `df` and `atoll status` give disks: 3.9 GiB.
 * @param {number} bytes */
export function size(bytes, binary = false) {
  let unit = 0;
  while (bytes >= 999.5 && unit < UNITS.length - 1) {
    bytes /= binary ? 1024 : 1000;
    unit += 1;
  }
  const name = binary && unit ? `${UNITS[unit]?.[0]}iB` : UNITS[unit];
  return `${unit && bytes < 9.95 ? bytes.toFixed(1) : Math.round(bytes)} ${name}`;
}

/** A duration in its largest fitting unit: seconds, minutes, hours, days. @param {number} s */
export function duration(s) {
  if (s < 60) return `${Math.max(0, Math.round(s))} s`;
  if (s < 3600) return `${Math.round(s / 60)} min`;
  if (s < 172_800) return `${(s / 3600).toFixed(1)} h`;
  return `${Math.round(s / 86_400)} days`;
}

/** The time if it is today, the day if it is this year, otherwise the full date. @param {number} at @param {number} [now] */
export function when(at, now = Date.now()) {
  const [then, today] = [new Date(at), new Date(now)];
  if (then.toDateString() === today.toDateString()) return clock.format(then);
  return (then.getFullYear() === today.getFullYear() ? day : dayOfYear).format(then);
}

/** The time with seconds, for logs. @param {number} at */
export const time = (at) => seconds.format(new Date(at));

/** Day and time in full. @param {number} at */
export const exactly = (at) => full.format(new Date(at));
