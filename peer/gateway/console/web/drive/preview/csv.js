/** Reads CSV and its relatives as people save them. Cells stay the text that they are. Pure. */

/** `notes`: lines above the table, such as a title. `head`: null if the first row is data. `numeric`: by column.
 * @typedef {{separator: string, notes: string[], head: string[] | null, rows: string[][], width: number, numeric: boolean[]}} Sheet */

/** If several fit equally well, the first is taken: cells often have commas, and seldom tabs. */
export const SEPARATORS = { "\t": "Tab", ";": "Semicolon", "|": "Bar", ",": "Comma" };
/** Further columns are neither judged nor shown. */
export const COLUMNS_MOST = 200;
const NAMED = /^"?sep=(.)"?[,;\t]*\n/i;
const SAMPLE_CHARS = 2 ** 16;
const SAMPLE_ROWS = 200;
const NOTES_MOST = 20;
const YEAR = /^(19|20)\d\d$/;
const NUMBER = /^[-+−(]?[$€£¥]?\s?[-+]?[.,]?\d[\d.,'’\s]*(e[-+]?\d+)?\s?[%$€£)-]?$/i;
/** Single values that have a comma: `12,50 €`, `$1,204.50`, `Doe, Jane`. */
const WITH_COMMA = [
  /^[^\d,]{0,4}\d[\d.'’\s]*,\d+[^\d,]{0,4}$/,
  /^[^\d,]{0,4}\d{1,3}(,\d{3})+(\.\d+)?[^\d,]{0,4}$/,
  /^[^\d,"]+, [^\d,"]+$/,
];

/** The index of the quote that closes the one at `open`; -1 if there is none.
 * @param {string} text @param {number} open */
function closing(text, open) {
  let at = text.indexOf('"', open + 1);
  while (at >= 0 && text[at + 1] === '"') at = text.indexOf('"', at + 2);
  return at;
}

/** The rows, also empty ones. A quote that does not enclose a whole cell is an ordinary character.
 * @param {string} text @param {string} separator "": each line is one cell. @param {boolean} cut Drops the unfinished last row. */
function split(text, separator, cut) {
  /** @type {string[][]} */
  const rows = [];
  /** @type {string[]} */
  let row = [];
  const ends = (/** @type {number} */ at) => at >= text.length || text[at] === separator || text[at] === "\n";
  const behindSpaces = (/** @type {number} */ at) => {
    while (text[at] === " " && separator !== " ") at += 1;
    return at;
  };
  for (let at = 0; at <= text.length; at += 1) {
    const open = behindSpaces(at);
    const close = text[open] === '"' ? closing(text, open) : null;
    if (close === -1 && cut && rows.some(isFilled)) break;
    if (close && close > 0 && ends(behindSpaces(close + 1))) {
      row.push(text.slice(open + 1, close).replaceAll('""', '"'));
      at = behindSpaces(close + 1);
    } else {
      while (!ends(at)) at += 1;
      row.push(text.slice(open, at).trimEnd());
    }
    if (text[at] === separator) continue;
    if (!(cut && at >= text.length && rows.some(isFilled))) rows.push(row);
    row = [];
  }
  return rows;
}

/** The share of the first rows that a separator cuts into equally many cells, without tearing quoted cells apart.
 * @param {string} text @param {string} separator */
function fit(text, separator) {
  const rows = split(text.slice(0, SAMPLE_CHARS), separator, text.length > SAMPLE_CHARS).filter(isFilled).slice(
    0,
    SAMPLE_ROWS,
  );
  /** @type {Map<number, number>} */
  const widths = new Map();
  for (const row of rows.filter((one) => one.length > 1)) {
    const torn = row.some((cell) =>
      cell.split('"').length % 2 === 0 || /^".*"[,;|\t]|[,;|\t]".*"$/.test(cell.slice(0, 999))
    );
    widths.set(row.length, (widths.get(row.length) ?? 0) + (torn ? 0.5 : 1));
  }
  return Math.max(0, ...widths.values()) / (rows.length || 1);
}

/** Whether a heading without a comma stands above values whose commas are their own. @param {string[]} lines */
function isOneColumn([first = "", ...rest]) {
  const whole = (/** @type {string} */ line) => line.length < 100 && WITH_COMMA.some((form) => form.test(line.trim()));
  return /^[^#,][^,]*$/.test(first) && rest.every((line) => !line.includes(",") || whole(line));
}

/** @param {string} text */
function separatorOf(text) {
  const fits = Object.keys(SEPARATORS).map((one) => ({ one, fit: fit(text, one) }));
  const best = fits.reduce((a, b) => (b.fit > a.fit ? b : a));
  const lines = text.slice(0, SAMPLE_CHARS).split("\n", SAMPLE_ROWS).filter(Boolean);
  if (best.one === "," && isOneColumn(text.length > SAMPLE_CHARS ? lines.slice(0, -1) : lines)) return "";
  const common = lines.filter((line) => line.includes(best.one)).length * 4 > lines.length;
  return best.fit && common ? best.one : "";
}

/** @param {string} text Its lines end with "\n". @param {boolean} cut Whether it is only the beginning of the file.
 * @param {string} [chosen] The separator; by default the one that the text names, or that fits best. @returns {Sheet} */
export function sheetOf(text, cut, chosen) {
  const named = NAMED.exec(text);
  const body = text.slice(named?.[0].length ?? 0);
  const separator = chosen ?? named?.[1] ?? separatorOf(body);
  const all = split(body, separator, cut);
  const begins = tableStart(all);
  const notes = all.slice(0, begins).filter(isFilled).map((row) => row.filter(Boolean).join(`${separator} `));
  return { separator, notes, ...tableOf(all.slice(begins).filter(isFilled)) };
}

/** The index of the first row below the notes. @param {string[][]} rows */
function tableStart(rows) {
  const isComment = (/** @type {string[]} */ row) => row[0]?.startsWith("# ");
  const wide = rows.findIndex((row) => !isComment(row) && row.slice(1).some(Boolean));
  if (wide < 0 || rows.slice(0, wide).filter(isFilled).length >= NOTES_MOST) return 0;
  // `Name,,` is a title or a heading with unnamed columns. It is a title if it is set apart, or a clear heading follows.
  if (hasClearHeading(rows.slice(wide, wide + SAMPLE_ROWS).filter(isFilled))) return wide;
  return rows.slice(0, wide).findLastIndex((row) => isComment(row) || row.length === 1 || !isFilled(row)) + 1;
}

/** Whether the first row names a column of numbers, or has no digit above a column that mostly has some.
 * @param {string[][]} rows */
function hasClearHeading(rows) {
  const { head, rows: below, numeric } = tableOf(rows);
  const hasDigit = (cell = "") => /\d/.test(cell);
  const mostlyHasDigits = (/** @type {number} */ at) =>
    below.filter((row) => hasDigit(row[at])).length * 2 > below.length;
  return (head ?? []).some((cell, at) => cell && (numeric[at] || (!hasDigit(cell) && mostlyHasDigits(at))));
}

/** Tells the heading from the data. @param {string[][]} rows */
function tableOf(rows) {
  const [first = [], ...rest] = rows;
  const width = rest.reduce((most, row) => Math.max(most, row.length), first.length);
  const sample = rest.slice(0, SAMPLE_ROWS);
  const mostly = (/** @type {number} */ at, /** @type {(cell: string) => boolean} */ test) => {
    const cells = sample.map((row) => row[at] ?? "").filter(Boolean);
    return cells.filter(test).length > cells.length * 0.6;
  };
  const numeric = first.slice(0, COLUMNS_MOST).map((_, at) => mostly(at, isNumber));
  // Years above other numbers are the names of their columns.
  const has_years = first.every((cell, at) => !numeric[at] || (isYear(cell) && !mostly(at, isYear)));
  const is_data = !has_years && first.every((cell, at) => !numeric[at] || isNumber(cell));
  const headed = rest.length > 0 && !is_data;
  return { head: headed ? first : null, rows: headed ? rest : rows, width, numeric };
}

/** @param {string[]} row */
const isFilled = (row) => row.some(Boolean);
/** @param {string} cell */
const isNumber = (cell) => cell.length < 40 && NUMBER.test(cell);
/** @param {string} cell */
const isYear = (cell) => YEAR.test(cell);
