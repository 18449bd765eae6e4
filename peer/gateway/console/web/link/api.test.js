/** Requests to peers that are slow, without a browser. */

const [FIRST, SECOND] = ["http://127.0.0.1:1", "http://127.0.0.1:2"];

Deno.test("a single-use request is not sent to a second peer while the first is only slow", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(FIRST), configurable: true });
  const { ask } = await import("./api.js");
  const { setMembers } = await import("./members.js");
  setMembers([FIRST, SECOND].map((url) => ({ id: url, name: url, url, alive: true })));
  /** @type {string[]} */
  const asked = [];
  let answer = (/** @type {Response} */ _) => {};
  globalThis.fetch = (url, options) => {
    const { signal } = options ?? {};
    if (!String(url).endsWith("/health")) asked.push(String(url));
    return new Promise((resolve, reject) => {
      signal?.addEventListener("abort", () => reject(signal.reason));
      if (String(url).startsWith(SECOND)) resolve(Response.json({ token: "second" }));
      else if (!String(url).endsWith("/health")) answer = resolve;
    });
  };
  try {
    const plain = await ask("/v1/any", { method: "POST", json: {} });
    if (plain.token !== "second") throw new Error("a silent peer was not left");
    setMembers([SECOND, FIRST].map((url) => ({ id: url, name: url, url, alive: true })));
    const { home } = await import("./members.js");
    home.value = FIRST;
    asked.length = 0;
    const code = ask("/v1/auth/code", { method: "POST", json: {}, single: true });
    setTimeout(() => answer(Response.json({ token: "first" })), 2_500);
    if ((await code).token !== "first" || asked.length !== 1) throw new Error(`asked ${asked.join()}`);
  } finally {
    globalThis.fetch = real;
  }
});

Deno.test("the path of a file is never resolved to another one", async () => {
  Object.defineProperty(globalThis, "location", { value: new URL(FIRST), configurable: true });
  const { object } = await import("./api.js");
  for (const key of ["a/../b", "./a", "a//b", "a?b#c", "%2e%2e", "...", ".", ".."]) {
    const { pathname, searchParams } = new URL(object("box", key), FIRST);
    const found = decodeURIComponent(pathname).replace("/v1/buckets/box/objects/", "") +
      (searchParams.get("key") ?? "");
    if (found !== key) throw new Error(found);
  }
});

Deno.test("a page that slept asks for a new pass before anything else", async () => {
  const { fetch: real } = globalThis;
  const { now } = Date;
  Object.defineProperty(globalThis, "location", { value: new URL(FIRST), configurable: true });
  const { ask, renewPass } = await import("./api.js");
  let passes = 0;
  /** @type {string[]} */
  const asked = [];
  globalThis.fetch = async (url, options) => {
    await new Promise((go) => setTimeout(go, 5));
    if (!String(url).endsWith("/v1/console")) asked.push(String(new Headers(options?.headers).get("authorization")));
    return Response.json({ pass: `pass.${passes += 1}`, pass_for_s: 600, members: [], user: null });
  };
  try {
    await renewPass();
    Date.now = () => now() + 3_600_000;
    await Promise.all([ask("/v1/usage"), ask("/v1/buckets")]);
    if (asked.join() !== "Bearer pass.2,Bearer pass.2") throw new Error(asked.join());
  } finally {
    globalThis.fetch = real;
    Date.now = now;
  }
});

Deno.test("a request that no peer answers does not promise another try", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(FIRST), configurable: true });
  const { ask } = await import("./api.js");
  globalThis.fetch = () => Promise.reject(new TypeError("refused"));
  try {
    const told = await ask("/v1/keys", { method: "POST", json: {}, pause_ms: 0 }).catch((error) => error.message);
    if (told !== "The server does not answer.") throw new Error(told);
  } finally {
    globalThis.fetch = real;
  }
});
