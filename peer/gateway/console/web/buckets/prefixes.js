/** Finds prefixes that were typed as a path, a pattern or a list. Names can begin so, so the peer accepts them, but they
 * hardly ever do. Forms refuse them: a corrected prefix would delete or open files that the typed one does not.
 * The command line warns by the same rule, in `clikit/prefixes.py`. Pure. */

/** @type {[RegExp, string][]} */
const MISTAKES = [
  [/^\.*\/|^\w+:\/\//, "begins like a path or an address. Begin with a name in the bucket, as in logs/"],
  [/\\/, "has a backslash. Write a folder as logs/"],
  [/\*/, "has a *, which is no wildcard here. Write only how the names begin, as in logs/"],
  [/^\s|\s$/, "begins or ends with a space."],
  [/\/[,;\s]|[,;][^/]*$/, "looks like a list. Name one folder, with a slash at its end."],
];

/** Why a prefix is probably not what was meant; "" if it looks right. @param {string} prefix */
export function prefixMistake(prefix) {
  const found = MISTAKES.find(([pattern]) => pattern.test(prefix));
  return found ? `“${prefix}” ${found[1]}` : "";
}

/** The same for the end of names. @param {string} suffix */
export function suffixMistake(suffix) {
  if (suffix.includes("*")) return `“${suffix}” has a *, which is no wildcard here. Write only the ending, as in .jpg`;
  if (/^\s|\s$/.test(suffix)) return `“${suffix}” begins or ends with a space.`;
  return /[,;\s]\./.test(suffix) ? `“${suffix}” looks like a list. Make a rule for each ending.` : "";
}
