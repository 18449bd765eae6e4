import { same } from "../core/same.test.js";
import { dueWords, lossesIfSuspended, planRule } from "./expiry.js";
import { planBlock, planPolicy, planPublic, publicPrefixes, publicWords, statementWords } from "./policy.js";
import { publicPart } from "./public.js";

/** @param {Record<string, unknown>} set @returns {any} */
const known = (set, more = {}) => ({ bucket: { name: "b", versioning: "enabled", ...more }, set });
/** @param {object[]} Statement */
const policy = (...Statement) => ({ policy: { policy: JSON.stringify({ Statement }) } });
/** @param {string[]} keys */
const read = (...keys) => ({
  Effect: "Allow",
  Principal: { AWS: ["*"] },
  Action: ["s3:GetObject"],
  Resource: keys.map((key) => `arn:aws:s3:::b/${key}`),
});

Deno.test("a pattern makes all, some or nothing of a folder public", () => {
  const open = { read: ["site/*", "pics/*.jp?"], closed: ["site/own/*"], lists: false, writes: false };
  const keys = ["", "site/", "site/a/", "site/own/", "site/own/a", "sites/", "pics/", "pics/a/b.jpg", "pics/a.png"];
  same(keys.map((key) => publicPart(open, key)), ["some", "some", "all", "", "", "", "some", "all", ""]);
  same([publicPart(null, ""), publicPart({ ...open, read: ["*"], closed: [] }, "")], ["", "all"]);
});

Deno.test("public access changes only the statements that its form can express", () => {
  const others = [read("*.jpg"), { ...read("a/*"), Action: "s3:*" }, { ...read("b/*"), Effect: "Deny" }];
  const before = known(policy({ Sid: "Web", ...read("site*", "docs/*") }, ...others), { public: {} });
  same(publicPrefixes(before), ["site", "docs/"]);
  const after = (/** @type {string[]} */ typed) => /** @type {any} */ (planPublic(before, typed, ""));
  const added = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::b/new/*" };
  same(JSON.parse(after(["site", "new"]).json.policy).Statement, [{ Sid: "Web", ...read("site*") }, ...others, added]);
  same(JSON.parse(after([]).json.policy).Statement, others);
  same(after([]).says.join().includes("also opened by another statement"), true);
  same([after(["a*"]).json, after(["docs/", "site"]).json], [undefined, undefined]);
});

Deno.test("a bucket is called not public only if nothing can open it", () => {
  const ignoring = { policy: null, "public-access-block": { ignore_public_acls: true } };
  const obeying = { policy: null, "public-access-block": { block_public_acls: true } };
  const cases = [
    known(ignoring, { public: null }),
    known(obeying, { public: null, ownership: "BucketOwnerEnforced" }),
    known(obeying, { public: null }),
    known({}, { public: null }),
    known({ ...ignoring, policy: undefined }, { public: null }),
    known(ignoring, { public: null, granted: { "the public of some networks": {} } }),
  ];
  same(cases.map((one) => publicWords(one).includes("Not public")), [true, true, false, false, false, false]);
});

Deno.test("ACLs are ignored before the policy changes, and the block's other switches stay", () => {
  const block = { "public-access-block": { block_public_policy: true } };
  const saved = (/** @type {any} */ set, /** @type {string[]} */ typed = []) =>
    Object.entries(/** @type {any} */ (planPublic(known(set, { public: {} }), typed, "", true)).settings ?? {});
  const ignoring = ["public-access-block", { block_public_policy: true, ignore_public_acls: true }];
  same(saved({ ...block, ...policy(read("*")) }), [ignoring, ["policy", null]]);
  same([saved(block), saved({ ...block, ...policy(read("*.jpg")) })], [[ignoring], [ignoring]]);
  same([saved(policy(read("*"))), saved(block, ["a*"])], [[], []]);
});

Deno.test("any text in the policy's field gives words, not an exception", () => {
  const odd = [
    "null",
    "[]",
    "{",
    '{"Statement": [1]}',
    '{"Statement": {"Effect": 1, "Action": 2, "Resource": 3, "Principal": 5, "Condition": {"a": null}}}',
  ];
  same(odd.map((text) => "wrong" in planPolicy(known({}), text, null)), [true, true, true, true, false]);
  same(planPolicy(known({}), '{"Statement": [{"Effect": "Allow", "NotAction": "s3:*"}]}', null), {
    wrong: "Statement 1 still needs Principal and Resource.",
  });
  const but = {
    Effect: "Deny",
    NotPrincipal: { AWS: "arn:aws:iam::ann:root" },
    Action: "*",
    Resource: "arn:aws:s3:::b",
  };
  same(statementWords(but, "b"), "Denies everything on the bucket to everybody except ann:root.");
});

Deno.test("a switch of the block that another client has set stays", () => {
  const before = known({ "public-access-block": { ignore_public_acls: true, block_public_acls: false } });
  const plan = /** @type {any} */ (planBlock(before, { block_public_policy: true }));
  same(plan.json, { ignore_public_acls: true, block_public_policy: true });
});

Deno.test("a new lifecycle rule gets a free id, and one that has changed meanwhile is not replaced", () => {
  const rule = { enabled: true, expire: { days: 1 } };
  const before = known({ lifecycle: { rules: [{ id: "rule-1", ...rule }] } });
  same(/** @type {any} */ (planRule(before, null, rule)).json.rules[1].id, "rule-2");
  same("wrong" in planRule(before, { id: "rule-1", ...rule, enabled: false }, null), true);
});

Deno.test("an old version's age counts from its successor, and the newest are spared", () => {
  const days = [[2, true], [20, false], [30, false], [40, false], [50, true]];
  const versions = days.map(([ago, latest]) => (
    {
      key: "",
      latest: Boolean(latest),
      marker: false,
      size: 10,
      modified: new Date(-Number(ago) * 86_400_000).toISOString(),
    }
  ));
  const due = (/** @type {object} */ rule) =>
    dueWords({ enabled: true, ...rule }, versions, true, 0).split(": ").at(-1);
  same(due({ expire_old: { days: 10 } }), "2 old versions (20 B).");
  same(due({ expire_old: { days: 10, keep: 2 }, expire: { days: 10 } }), "1 file (10 B) and 1 old version (10 B).");
  same(due({ expire: { days: 1 }, filter: { larger_than: 10 } }), "Nothing is that old yet.");
});

Deno.test("a policy that names someone says that it holds only for S3 programs", () => {
  const warns = (/** @type {unknown} */ Principal) => {
    const Statement = { Effect: "Allow", Principal, Action: "s3:GetObject", Resource: "arn:aws:s3:::b/*" };
    return JSON.stringify(planPolicy(known({}), JSON.stringify({ Statement }), null)).includes("only for S3 programs");
  };
  same([warns({ AWS: "arn:aws:iam::bob:root" }), warns("*")], [true, false]);
});

Deno.test("a mistyped prefix is refused, unless it is stored already", () => {
  const rule = (/** @type {string} */ prefix, days = 1) => ({ enabled: true, filter: { prefix }, expire: { days } });
  const stored = known({ lifecycle: { rules: [rule("/a*")] }, ...policy(read("/a/*")) }, { public: {} });
  const mistyped = ["/logs/", "./logs/", "logs/*", "logs/ ", " logs/", "a/, b/", "a, b", "a/ b/", "a\\b", "s3://b/a/"];
  for (const [typed, refused] of [...mistyped.map((one) => [one, true]), ["Doe, Jane/", false], [".git", false]]) {
    const plans = [planRule(stored, null, rule(`${typed}`)), planPublic(stored, [`${typed}`], "")];
    same([typed, ...plans.map((plan) => "wrong" in plan)], [typed, refused, refused]);
  }
  same("wrong" in planRule(stored, rule("/a*"), rule("/a*", 2)), false);
  same("wrong" in planPublic(stored, ["/a/", "b/"], ""), false);
});

Deno.test("suspending versioning loses files only by an active rule that deletes them, or by unknown rules", () => {
  const rules = [{ enabled: false, expire: { days: 1 } }, { enabled: true, expire_old: { days: 1 } }];
  const sets = [null, { rules }, { rules: [{ enabled: true, expire: { days: 1 } }] }].map((lifecycle) => ({
    lifecycle,
  }));
  same([...sets, {}].map((set) => lossesIfSuspended(known(set)).length), [0, 0, 1, 1]);
});
