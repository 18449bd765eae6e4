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

/** The index of the quote that closes the one at `open`; -1 if there is none.
 * @param {string} text @param {number} open */
function closing(text, open) {
  let at = text.indexOf('"', open + 1);
  while (at >= 0 && text[at + 1] === '"') at = text.indexOf('"', at + 2);
  return at;
}

/** The rows that are not empty. A quote that does not enclose a whole cell is an ordinary character.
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
    if (close === -1 && cut && rows.length) break;
    if (close && close > 0 && ends(behindSpaces(close + 1))) {
      row.push(text.slice(open + 1, close).replaceAll('""', '"'));
      at = behindSpaces(close + 1);
    } else {
      while (!ends(at)) at += 1;
      row.push(text.slice(open, at).trimEnd());
    }
    if (text[at] === separator) continue;
    if (row.some(Boolean) && !(cut && at >= text.length && rows.length)) rows.push(row);
    row = [];
  }
  return rows;
}

/** The share of the first rows that a separator cuts into equally many cells, without tearing quoted cells apart.
 * @param {string} text @param {string} separator */
function fit(text, separator) {
  const rows = split(text.slice(0, SAMPLE_CHARS), separator, text.length > SAMPLE_CHARS).slice(0, SAMPLE_ROWS);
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

/** @param {string} text */
function separatorOf(text) {
  const fits = Object.keys(SEPARATORS).map((one) => ({ one, fit: fit(text, one) }));
  const best = fits.reduce((a, b) => (b.fit > a.fit ? b : a));
  const lines = text.slice(0, SAMPLE_CHARS).split("\n", SAMPLE_ROWS).filter(Boolean);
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
  const is_note = (/** @type {string[]} */ row) => row[0]?.startsWith("# ") || !row.slice(1).some(Boolean);
  const begins = Math.max(0, all.slice(0, NOTES_MOST).findIndex((row) => !is_note(row)));
  const notes = all.slice(0, begins).map((row) => row.filter(Boolean).join(`${separator} `));
  const [first = [], ...rest] = all.slice(begins);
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
  return { separator, notes, head: headed ? first : null, rows: headed ? rest : all.slice(begins), width, numeric };
}

/** @param {string} cell */
const isNumber = (cell) => cell.length < 40 && NUMBER.test(cell);
/** @param {string} cell */
const isYear = (cell) => YEAR.test(cell);
