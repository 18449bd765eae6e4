Deno.test("the time for which deleted files stay is that of the first rule that can expire them", async () => {
  Object.defineProperty(globalThis, "location", { value: new URL("http://127.0.0.1:1"), configurable: true });
  const { howLong } = await import("./retention.js");
  const after = (/** @type {number} */ days, more = {}) => ({ enabled: true, expire_old: { days }, ...more });
  const logs = { filter: { prefix: "logs/" } };
  /** @type {[import("./retention.js").Rule[], string][]} */
  const cases = [
    [[{ enabled: true }, after(3, { enabled: false })], "until it is deleted forever"],
    [[after(30), after(1)], "for 1 day"],
    [[after(30), after(90, logs)], "for 30 days"],
    [[after(30), after(7, logs)], "for at least 7 days"],
    [[{ enabled: true, expire_old: { days: 7, keep: 2 } }], "for at least 7 days"],
  ];
  for (const [rules, words] of cases) {
    if (howLong(rules) !== words) throw new Error(`${howLong(rules)} is not ${words}`);
  }
});
