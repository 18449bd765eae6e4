/** Plans for who may use a bucket: public reading, the whole policy, the public access block. Pure.
 *
 * The words repeat what a policy says. Whether a bucket is public is judged by the peer. */

import { listed } from "../core/format.js";
import { atoll, NOTHING, othersStay, same, setting } from "./plan.js";
import { prefixMistake } from "./prefixes.js";

/** @typedef {import("./known.js").Known} Known */
/** @typedef {import("./plan.js").Plan} Plan */
/** @typedef {Record<string, any>} Statement */

const ARN = "arn:aws:s3:::";
const BLOCK = "public-access-block";
/** The name under which the peer lists what a policy allows to everybody in narrow networks. */
const SOME_NETWORKS = "the public of some networks";
const BY_ACL = "Single files are public if an S3 program gives them a public ACL.";
/** @param {any} value @returns {any[]} */
const many = (value) => [value ?? []].flat();

/** @param {Known} known @returns {Record<string, any> | null} */
export const documentOf = ({ set }) => (set.policy ? JSON.parse(set.policy.policy) : null);
/** @param {Known} known @returns {Statement[]} */
export const statementsOf = (known) => many(documentOf(known)?.Statement);

/** Names the first key that an object of valid JSON has twice, which parsing would drop; "" if there is none.
 * @param {string} text */
export function repeatIn(text) {
  /** @type {Set<string>[]} */
  const within = [];
  for (const [token, quoted, colon] of text.matchAll(/("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}]/g)) {
    if (token === "{") within.push(new Set());
    if (token === "}") within.pop();
    if (!quoted || !colon) continue;
    const key = JSON.parse(quoted);
    if (within.at(-1)?.has(key)) {
      return `The policy has the key “${key}” twice, and only the last one counts. Merge the two, or remove one.`;
    }
    within.at(-1)?.add(key);
  }
  return "";
}

/** The same for the bucket's policy, which an earlier version may have accepted. @param {Known} known */
export const storedRepeat = ({ set }) => repeatIn(set.policy?.policy ?? "");

/** @param {any} principal */
const namesIn = (principal) => (typeof principal === "string" ? [principal] : Object.values(principal ?? {}).flat());
/** @param {Statement} one */
const opens = (one) => one.Effect === "Allow" && namesIn(one.Principal).includes("*");

/** The prefixes of a statement that only lets everybody read below them; null for any other statement.
 * @param {Statement} one @param {string} bucket */
function plainPrefixes(one, bucket) {
  const start = `${ARN}${bucket}/`;
  /** @type {string[]} */
  const resources = many(one.Resource);
  const plain = opens(one) && namesIn(one.Principal).length === 1 && !one.Condition && resources.length &&
    same(many(one.Action), ["s3:GetObject"]) &&
    resources.every((it) => it.startsWith(start) && /^[^*?\r\n]*\*$/.test(it));
  return plain ? resources.map((it) => it.slice(start.length, -1)) : null;
}

/** The prefixes that the form for public reading can express; "" is the whole bucket. @param {Known} known */
export const publicPrefixes = (known) => [
  ...new Set(statementsOf(known).flatMap((one) => plainPrefixes(one, known.bucket.name) ?? [])),
];

/** Whether public ACLs, of the bucket and of its files, take effect. It is assumed if the block is not known.
 * @param {Known} known */
export const aclsApply = ({ bucket, set }) =>
  !set[BLOCK]?.ignore_public_acls && bucket.ownership !== "BucketOwnerEnforced";

/** Whether the form for public reading can make the bucket ignore ACLs. That needs the block's other switches.
 * @param {Known} known */
export const canIgnoreAcls = (known) => aclsApply(known) && known.set[BLOCK] !== undefined;

/** What the peer says is open to everybody. It does not look at the ACLs of files. "" if it cannot tell now.
 * @param {Known} known */
export function publicWords(known) {
  const { bucket: { public: open, granted }, own, set } = known;
  if (open === undefined) return "";
  const more = aclsApply(known) && !open?.read.includes("*") ? ` ${BY_ACL}` : "";
  if (!open) {
    if (granted?.[SOME_NETWORKS]) return `Public in the networks that the policy names.${more}`;
    // Whoever may not read the policy is not told of such networks.
    if (more || set.policy === undefined) return `No folder is open to everybody.${more}`;
    return "Not public. Others get in only by shares and links, or by a statement that names them.";
  }
  const named = (/** @type {string[]} */ patterns) => listed(patterns.map((one) => `“${one.replace(/\/\*$/, "/")}”`));
  const files = !own ? "files" : open.read.includes("*") ? "all files" : named(open.read);
  const may = [
    open.read.length ? `read ${files}${open.closed.length ? ` (except ${named(open.closed)})` : ""}` : "",
    open.lists ? "list names" : "",
    open.writes ? "store, delete or change things" : "",
  ].filter(Boolean);
  return `Public: anybody may ${listed(may) || "do what the policy allows"}.${more}`;
}

/** @param {string} prefix */
const place = (prefix) =>
  !prefix ? "this bucket" : prefix.endsWith("/") ? `“${prefix}”` : `every name that begins with “${prefix}”`;

/** @param {Record<string, any> | null} document @param {string} bucket @param {string[]} says @returns {import("./plan.js").Change} */
const policyChange = (document, bucket, says) => ({
  says,
  json: document && { policy: JSON.stringify(document) },
  command: setting(document, "policy", bucket),
});

/** The plan of the form for public reading. With `ignore`, public ACLs also lose their effect. That is saved first, so
 * a failure in between opens nothing. Other parameters are those of `planPrefixes`.
 * @param {Known} known @param {string[]} typed @param {string} s3 @returns {Plan} */
export function planPublic(known, typed, s3, ignore = false) {
  const block = ignore && canIgnoreAcls(known) ? planBlock(known, { ignore_public_acls: true }) : NOTHING;
  if ("wrong" in block) {
    const plan = planPrefixes(known, typed, s3);
    if (!aclsApply(known) || typed.includes("")) return plan;
    const stay = "Files with a public ACL stay public.";
    if (!("wrong" in plan)) return { ...plan, says: [...plan.says, stay] };
    return plan === NOTHING ? { wrong: `${NOTHING.wrong} ${stay}` } : plan;
  }
  const plan = planPrefixes({ ...known, set: { ...known.set, [BLOCK]: block.json } }, typed, s3);
  if ("wrong" in plan) {
    const alone = { ...block, settings: { [BLOCK]: block.json } };
    if (plan === NOTHING) return alone;
    return plan.stays ? { ...alone, says: [...block.says, plan.wrong] } : plan;
  }
  return {
    says: [...plan.says, block.says[0] ?? ""],
    json: plan.json,
    settings: { [BLOCK]: block.json, policy: plan.json },
    command: `${block.command} && ${plan.command}`,
  };
}

/** Lets everybody read below exactly these prefixes, as far as plain statements decide that. All others stay.
 * @param {Known} known @param {string[]} typed Those that are new are taken as folders. @param {string} s3 The address of the S3 port, if known.
 * @returns {import("./plan.js").Change | {wrong: string, stays?: boolean}} `stays`: the input is right, but the policy stays as it is. */
function planPrefixes(known, typed, s3) {
  const { name, acl } = known.bucket;
  const before = publicPrefixes(known);
  const folder = (/** @type {string} */ one) => one.replace(/([^/])$/, "$1/");
  const wanted = [...new Set(typed.map((one) => (before.includes(one) ? one : folder(one))))];
  const added = wanted.filter((one) => !before.includes(one));
  const gone = before.filter((one) => !wanted.includes(one));
  const block = known.set[BLOCK] ?? {};
  const others = statementsOf(known).filter((one) => !plainPrefixes(one, name));
  const still = [
    ...(others.some(opens) ? ["another statement of the policy"] : []),
    ...(acl && aclsApply(known) ? [`the ACL ${acl}`] : []),
  ];
  const rest = !wanted.length && known.bucket.public && still.length
    ? [`The bucket is also opened by ${listed(still)}, which this form leaves alone. “Block public access” closes it.`]
    : [];
  if (!wanted.length && known.bucket.granted?.[SOME_NETWORKS]) {
    rest.push("Another statement opens the bucket to everybody in some networks. Remove it under “Policy”.");
  }
  if (!added.length && !gone.length) return rest.length ? { wrong: rest.join(" "), stays: true } : NOTHING;
  if (added.length && storedRepeat(known)) return { wrong: `${storedRepeat(known)} Do that first, under “Policy”.` };
  if (added.some((one) => /[*?]|\$\{/.test(one))) {
    return { wrong: "In a policy *, ? and ${ stand for other characters. Write such a pattern under “Policy”." };
  }
  if (added.some((one) => /^[./]+$/.test(one))) {
    return { wrong: "That is no folder. To open all files, choose “Everybody, in the whole bucket”." };
  }
  const mistake = typed.filter((one) => !before.includes(one)).map(prefixMistake).find(Boolean);
  if (mistake) return { wrong: mistake };
  if (wanted.length && block.block_public_policy) {
    return { wrong: "“Block public access” refuses public policies for this bucket. Change that first." };
  }
  const arn = (/** @type {string} */ prefix) => `${ARN}${name}/${prefix}*`;
  const kept = statementsOf(known).flatMap((one) => {
    const its = plainPrefixes(one, name);
    const left = its?.filter((prefix) => wanted.includes(prefix));
    if (!left || left.length === its?.length) return [one];
    return left.length ? [{ ...one, Resource: left.map(arn) }] : [];
  });
  const Resource = added.length > 1 ? added.map(arn) : arn(added[0] ?? "");
  if (added.length) kept.push({ Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource });
  const old = documentOf(known);
  const address = `${s3}/${name}/${(added[0] ?? "").split("/").map(encodeURIComponent).join("/")}…`;
  const closing = gone.filter((one) => !wanted.some((other) => one.startsWith(other)));
  const change = policyChange(kept.length ? { ...(old ?? { Version: "2012-10-17" }), Statement: kept } : null, name, [
    ...(added.length
      ? [
        `Everybody who reaches the cluster can read the files in ${listed(added.map(place))} without signing in, ` +
        `also those that are added later${s3 ? `, at ${address}` : "."}`,
      ]
      : []),
    ...(closing.length
      ? [
        wanted.length
          ? `From now on the policy's plain statements open only ${listed(wanted.map(place))}.`
          : `The statement that lets everybody read ${
            listed(closing.map(place))
          } is removed. Share links keep working.`,
      ]
      : []),
    ...(wanted.length && block.restrict_public_buckets
      ? ["This has no effect while “Block public access” ignores public policies."]
      : []),
    ...rest,
    ...othersStay(others.length, "statement"),
  ]);
  return !old && added.length === 1
    ? { ...change, command: atoll("policy", name, "--public", added[0] ?? "") }
    : change;
}

/** A statement in words. @param {Statement} one @param {string} bucket */
export function statementWords(one, bucket) {
  const field = (
    /** @type {string} */ name,
    /** @type {(text: string) => string} */ say,
    /** @type {string} */ all,
  ) => {
    const but = `Not${name}` in one;
    const given = one[but ? `Not${name}` : name];
    const words = (name === "Principal" ? namesIn(given) : many(given)).map((it) => say(String(it)));
    return `${but ? `${all} except ` : ""}${listed(words) || "…"}`;
  };
  const who = field("Principal", (it) => (it === "*" ? "everybody" : it.replace("arn:aws:iam::", "")), "everybody");
  const does = field("Action", (it) => (/^(s3:)?\*$/.test(it) ? "everything" : it.replace("s3:", "")), "everything");
  const where = field("Resource", (it) => {
    const rest = it.replace(ARN, "");
    if (rest === bucket) return "the bucket";
    return rest === `${bucket}/*` ? "all files" : rest.replace(`${bucket}/`, "");
  }, "everything");
  const conditions = Object.entries(one.Condition ?? {}).flatMap(([test, keys]) =>
    Object.entries(keys ?? {}).map(([key, values]) => `${key} ${test} ${many(values).join(" or ")}`)
  );
  const only = conditions.length ? `, if ${listed(conditions)}` : "";
  return `${one.Effect === "Deny" ? "Denies" : "Allows"} ${does} on ${where} to ${who}${only}.`;
}

/** Replaces the whole policy. @param {Known} known @param {string} text @param {unknown} opened The policy that the text was made from. @returns {Plan} */
export function planPolicy(known, text, opened) {
  const { name } = known.bucket;
  let document = null;
  try {
    if (text.trim()) document = JSON.parse(text);
  } catch (error) {
    return { wrong: `This is not JSON yet: ${/** @type {Error} */ (error).message}` };
  }
  const repeat = repeatIn(text);
  if (repeat) return { wrong: repeat };
  const statements = many(document?.Statement);
  if (text.trim() && !(statements.length && statements.every((one) => one && typeof one === "object"))) {
    return { wrong: 'A policy is an object with a list of statements: {"Statement": [...]}.' };
  }
  if (same(document, documentOf(known)) && !storedRepeat(known)) return NOTHING;
  for (const [at, one] of statements.entries()) {
    const lacks = ["Effect", "Principal", "Action", "Resource"].filter((part) => !(part in one || `Not${part}` in one));
    if (lacks.length) return { wrong: `Statement ${at + 1} still needs ${listed(lacks)}.` };
  }
  return policyChange(document, name, [
    ...(same(opened, documentOf(known)) ? [] : ["Another client has changed the policy since. Saving replaces that."]),
    ...(document
      ? statements.map((one) => statementWords(one, name))
      : ["The policy is removed, with all that it allows and denies. ACLs and share links still apply."]),
    ...(statements.some(opens) ? ["“Everybody” needs no account: this can make the bucket public."] : []),
    ...(statements.some((one) => one.Effect === "Allow" && !opens(one))
      ? [
        "What a policy allows to users of other tenants holds only for S3 programs: they see nothing on this page. " +
        "To show them a folder here, select it and choose Share.",
      ]
      : []),
    ...(statements.some((one) => one.Effect === "Deny")
      ? ["What is denied to everybody is also denied to you, and to this page. You can always change the policy."]
      : []),
  ]);
}

/** The switches of the public access block: name, label, and what happens when it is turned on and off. */
export const SWITCHES = /** @type {const} */ ([
  [
    "block_public_policy",
    "Refuse new public policies",
    "A public policy can no longer be set.",
    "A public policy can be set again.",
  ],
  [
    "restrict_public_buckets",
    "Ignore public policies",
    "While the policy is public, everybody outside the tenant is refused, also those whom it names.",
    "A public policy takes effect at once.",
  ],
  [
    "block_public_acls",
    "Refuse new public ACLs",
    "S3 clients that send a public ACL get an error, also for uploads.",
    "S3 clients can set public ACLs again.",
  ],
  [
    "ignore_public_acls",
    "Ignore public ACLs",
    "Public ACLs of the bucket and of its files no longer open anything.",
    "Public ACLs of the bucket and of its files take effect at once.",
  ],
]);

/** @param {Known} known @param {Record<string, boolean>} turned The switches that the user has changed. @returns {Plan} */
export function planBlock({ bucket, set }, turned) {
  const before = set[BLOCK] ?? {};
  const says = SWITCHES.flatMap(([name, , on, off]) =>
    name in turned && turned[name] !== Boolean(before[name]) ? [turned[name] ? on : off] : []
  );
  if (!says.length) return NOTHING;
  const on = Object.entries({ ...before, ...turned }).filter(([, value]) => value);
  const json = on.length ? Object.fromEntries(on) : null;
  return {
    says: [...says, "Share links are not affected."],
    json,
    command: setting(json, "setting", bucket.name, BLOCK),
  };
}
