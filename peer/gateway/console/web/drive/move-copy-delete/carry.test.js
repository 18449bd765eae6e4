/** What is done to many objects at once, without a browser. */

const PEER = "http://127.0.0.1:1";

Deno.test("a drive is deleted with all its unfinished uploads", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(PEER), configurable: true });
  const { removeDrive } = await import("./carry.js");
  const uploads = new Set(Array.from({ length: 25 }, (_, number) => `upload-${10 + number}`));
  let there = true;
  globalThis.fetch = (url, { method } = {}) => {
    const { pathname, searchParams } = new URL(String(url), PEER);
    const upload = searchParams.get("upload") ?? "";
    if (pathname.endsWith("/versions")) return Promise.resolve(Response.json({ versions: [] }));
    if (method === "DELETE" && upload) uploads.delete(upload);
    else if (method === "DELETE") there = uploads.size > 0;
    if (method === "DELETE") return Promise.resolve(new Response(null, { status: 204 }));
    const left = [...uploads].filter((one) => one > (searchParams.get("after_upload") ?? ""));
    const page = left.slice(0, 10).map((one) => ({ key: "a", upload: one }));
    const next = left.length > 10 ? { after: "a", after_upload: left[9] } : null;
    return Promise.resolve(Response.json({ uploads: page, next }));
  };
  try {
    await removeDrive("box", () => {}, new AbortController().signal);
    if (there) throw new Error(`${uploads.size} uploads are left`);
  } finally {
    globalThis.fetch = real;
  }
});

Deno.test("a move names the objects whose source has stayed", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(PEER), configurable: true });
  const { carry } = await import("./carry.js");
  globalThis.fetch = (_, { body } = {}) =>
    Promise.resolve(Response.json({ removed: JSON.parse(String(body)).key !== "b" }));
  try {
    const steps = ["a", "b", "c"].map((key) => ({ key, to: `new/${key}`, folder: false }));
    const stayed = await carry("box", "box", steps, "move", () => {}, new AbortController().signal);
    if (stayed.count !== 1 || stayed.first !== "b") throw new Error(JSON.stringify(stayed));
  } finally {
    globalThis.fetch = real;
  }
});

Deno.test("what was at a name before a move does not count as arrived", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(PEER), configurable: true });
  const { absent } = await import("./carry.js");
  const years = { a: "2020", ab: "2022", "merged/1": "2020", "merged/2": "2021", "old/1": "2020" };
  globalThis.fetch = (url) => {
    const { prefix = "", after = "" } = Object.fromEntries(new URL(String(url), PEER).searchParams);
    const [key, modified] = Object.entries(years).find(([key]) => key.startsWith(prefix) && key > after) ?? [];
    return Promise.resolve(Response.json({ objects: key ? [{ key, modified }] : [], next: key }));
  };
  try {
    const names = ["a", "ab", "merged/", "none/", "old/"];
    const missing = await absent("box", names, new AbortController().signal, { since: Date.parse("2021") });
    if (String(missing) !== "a,none/,old/") throw new Error(String(missing));
  } finally {
    globalThis.fetch = real;
  }
});

Deno.test("a restored file that may not be listed is not reported as lost", async () => {
  const { fetch: real } = globalThis;
  Object.defineProperty(globalThis, "location", { value: new URL(PEER), configurable: true });
  const { restoreAll } = await import("./carry.js");
  globalThis.fetch = (_, { method } = {}) =>
    Promise.resolve(method === "POST" ? Response.json({ results: [{}] }) : Response.json({}, { status: 403 }));
  try {
    const files = [{ key: "a", folder: false, version: "1" }];
    const lost = await restoreAll("box", files, files, () => {}, new AbortController().signal);
    if (lost.length) throw new Error(String(lost));
  } finally {
    globalThis.fetch = real;
  }
});
