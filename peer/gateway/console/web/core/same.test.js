/** The assertion of the page's tests. The file is named as a test, so that peers do not serve it. */

/** Throws unless both are the same as JSON. @param {unknown} found @param {unknown} wanted */
export function same(found, wanted) {
  const [actual, expected] = [JSON.stringify(found), JSON.stringify(wanted)];
  if (actual !== expected) throw new Error(`${actual} is not ${expected}`);
}
