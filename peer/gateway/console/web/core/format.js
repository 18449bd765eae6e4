/** Sizes, times and counts for people, in the format of the browser's language. */

export const DAY_MS = 86_400_000;
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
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

/** One decimal. A tie goes to the even digit, as in `atoll status`. @param {number} value */
export const tenths = (value) => (value % 1 === 0.25 ? value - 0.01 : value).toFixed(1);

/** Three digits at most, as in `atoll top`: 812 MiB, 4.2 GiB. @param {number} bytes */
export function size(bytes) {
  let unit = 0;
  while (bytes >= 999.5 && unit < UNITS.length - 1) {
    bytes /= 1024;
    unit += 1;
  }
  const whole = bytes % 2 === 0.5 ? bytes - 0.5 : Math.round(bytes);
  return `${unit && bytes < 9.95 ? tenths(bytes) : whole} ${UNITS[unit]}`;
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

/** A peer's sentence with local times. Times in names, in quotes and after options stay. @param {string} text */
export const localTimes = (text) =>
  text.replace(
    /(?<!\w)(['"`]).*?\1|“.*?”|(?<=^| )(?<!--\S+ )\d{4}-\d\d-\d\dT[\d:.]+Z(?=[,;:.)]*( |$))/g,
    (at) => /^\d/.test(at) && Date.parse(at) ? exactly(Date.parse(at)) : at,
  );
