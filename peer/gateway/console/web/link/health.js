/** Whether a peer answers `/health` within `ms` milliseconds. Also false if the browser does not trust its certificate:
 * the page cannot tell the difference.
 * @param {string} url @param {number} ms */
export const answers = (url, ms) =>
  fetch(`${url}/health`, { signal: AbortSignal.timeout(ms), cache: "no-store" }).then(
    (answer) => answer.ok,
    () => false,
  );
