/** Rewrites the API's error messages for people who only want their files. */

const names = new Intl.ListFormat("en", { type: "conjunction" });

/** The message with a capital letter, and without details that only operators need. @param {string} text */
export function sentence(text) {
  if (/^no majority/i.test(text)) {
    const missing = [...new Set([...text.matchAll(/(?:\(|; )([\w.-]+): /g)].map((found) => found[1] ?? ""))];
    return missing.length
      ? `Too few peers answer: ${names.format(missing)} cannot be reached.`
      : "Too few peers answer.";
  }
  return text.charAt(0).toUpperCase() + text.slice(1);
}
