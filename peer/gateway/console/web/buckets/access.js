/** The rows and forms for who may use a bucket: public reading, policy, public access block, ACL and ownership. */

import { signal } from "../core/signal.js";
import { members } from "../link/members.js";
import { area, group, oneOf, only, tick } from "../ui/fields.js";
import { change } from "./change.js";
import { NOT_KNOWN } from "./known.js";
import { linesOf } from "./plan.js";
import {
  aclsApply,
  canIgnoreAcls,
  documentOf,
  planBlock,
  planPolicy,
  planPublic,
  publicPrefixes,
  publicWords,
  statementsOf,
  statementWords,
  storedRepeat,
  SWITCHES,
} from "./policy.js";

/** @typedef {import("./change.js").Shown} Shown */
/** @typedef {import("./known.js").Known} Known */

const BLOCK = "public-access-block";
const ACL_HINT = "ACLs apply in this bucket now: anybody can read a file that an S3 program has made public.";

/** @param {Shown} shown */
function editPublic(shown) {
  const before = publicPrefixes(shown.known.value);
  const folders = before.filter(Boolean);
  const first = before.includes("") ? "all" : before.length ? "some" : "none";
  const [how, text] = [signal(first), signal(folders.join("\n"))];
  const s3 = members.value.find((one) => one.alive)?.s3_url ?? "";
  // "Nobody" should be true when it is saved. Opening a folder should not close files that were published one by one.
  const [ignoreForNone, ignoreForSome] = [signal(true), signal(false)];
  const ignoring = (/** @type {string} */ choice, /** @type {typeof ignoreForNone} */ on) =>
    only(() => how.value === choice && canIgnoreAcls(shown.known.value), tick("Ignore public ACLs", on, ACL_HINT));
  const form = [
    oneOf("Who may read files without signing in?", how, [
      ["none", "Nobody"],
      ["some", "Everybody, in some folders"],
      ["all", "Everybody, in the whole bucket"],
    ]),
    only(() => how.value === "some", area("Folders", text, { placeholder: "site/" }, "One on each line.")),
    ignoring("none", ignoreForNone),
    ignoring("some", ignoreForSome),
  ];
  return change(shown, "policy", { title: "Public access", form }, (known) => {
    if (how.value === "none") return planPublic(known, [], s3, ignoreForNone.value);
    if (how.value === "all") return planPublic(known, [...new Set(["", ...before])], s3);
    const typed = linesOf(text.value, folders);
    return typed.length ? planPublic(known, typed, s3, ignoreForSome.value) : { wrong: "Name a folder." };
  });
}

/** @param {Shown} shown */
function editPolicy(shown) {
  const opened = documentOf(shown.known.value);
  const laidOut = opened ? JSON.stringify(opened, null, 2) : "";
  const text = signal(storedRepeat(shown.known.value) ? shown.known.value.set.policy.policy : laidOut);
  const props = { rows: 12, class: "json", autofocus: true, placeholder: '{"Version": "2012-10-17", "Statement": []}' };
  const form = [area("Policy in the JSON of S3", text, props, "Leave it empty to have none.")];
  return change(shown, "policy", { title: "Policy", form }, (known) => planPolicy(known, text.value, opened));
}

/** @param {Shown} shown */
function editBlock(shown) {
  const before = shown.known.value.set[BLOCK] ?? {};
  const all = SWITCHES.map(([name, label]) => ({ name, label, on: signal(Boolean(before[name])) }));
  const turned = () => all.filter(({ name, on }) => on.value !== Boolean(before[name]));
  const form = [group("What keeps this bucket from being public", all.map(({ label, on }) => tick(label, on)))];
  return change(
    shown,
    BLOCK,
    { title: "Block public access", form },
    (known) => planBlock(known, Object.fromEntries(turned().map(({ name, on }) => [name, on.value]))),
  );
}

const ACLS = /** @type {Record<string, string>} */ ({
  "public-read": "everybody may list names",
  "public-read-write": "everybody may list names and add files",
  "authenticated-read": "every user of the cluster may list names",
});

/** @param {Known} known */
function aclWords(known) {
  const { acl, ownership, public: open } = known.bucket;
  if (open === undefined) return NOT_KNOWN;
  return [
    acl ? `ACL ${acl}: ${ACLS[acl] ?? "see S3's manual"}.` : "The bucket's ACL is private.",
    ownership ? `Object ownership: ${ownership}.` : "",
    aclsApply(known) ? "" : "ACLs have no effect here.",
    "Only S3 clients change these.",
  ].filter(Boolean).join(" ");
}

/** @type {import("./one.js").Row[]} */
export const ACCESS = [
  {
    title: "Public access",
    settings: ["policy"],
    listed: true,
    state: (known) => publicWords(known) || NOT_KNOWN,
    edit: editPublic,
  },
  {
    title: "Policy",
    settings: ["policy"],
    state: (known) => (known.set.policy ? storedRepeat(known) : "None."),
    items: (known) =>
      statementsOf(known).map((one) => ({ words: statementWords(one, known.bucket.name), name: one.Sid })),
    edit: editPolicy,
  },
  {
    title: "Block public access",
    settings: [BLOCK],
    state: ({ set }) =>
      SWITCHES.flatMap(([name, label]) => (set[BLOCK]?.[name] ? `${label}.` : [])).join(" ") || "Off.",
    edit: editBlock,
  },
  { title: "ACL and ownership", settings: ["acl", "ownership"], state: aclWords },
];
