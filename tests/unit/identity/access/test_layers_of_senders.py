"""Policies of users and keys (peer/identity/access/identity.py, layers.py), on one simulated peer."""

import json
import random
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Denied, Invalid
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Ask
from peer.identity.access.gate import Visibility, need_grantable
from peer.identity.access.identity import check_policy
from peer.identity.access.layers import layers_of, opened_by, opened_by_acl
from peer.identity.access.policy import Policy
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.principal import Layer, NamedPolicy, Principal
from peer.objects.callers import CALLER, JUDGED, NOBODY
from tests.support.accounts.gate_scene import (
    ANN,
    EVE,
    NO,
    OK,
    OPERATOR,
    RED,
    S3,
    Api,
    SimGate,
    in_scene,
    key_with,
    request,
    rule,
)


def says(effect: str, action: str = "*", on: str = "*", **conditions: Any) -> dict[str, Any]:
    """A `!` before the action or the resource negates it."""
    return {
        "Effect": effect,
        "NotAction" if action[0] == "!" else "Action": [f"s3:{one}" for one in action.lstrip("!").split()],
        "NotResource" if on[0] == "!" else "Resource": [
            f"arn:aws:s3:::{one}" for one in on.lstrip("!").split()
        ],
        "Condition": conditions,
    }


ALL = says("Allow")


def text_of(*statements: Any) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=1)


def under(*statements: Any, who: Principal = ANN, of: Any = "user", text: str | None = None) -> Principal:
    policy = NamedPolicy("mine", text_of(*statements) if text is None else text)
    return replace(who, limits=(*who.limits, Layer(of, (policy,))), access_key="KEY")


def may(who: Principal, action: Action, key: str = "", prefix: str | None = None, **told: str) -> bool:
    does = NO_PARAMS._replace(prefix=None if prefix is None else prefix.encode())
    facts = S3({f"s3:x-amz-{name.replace('_', '-')}": value for name, value in told.items()})
    return layers_of(who).refusal(Ask(who, action, "box", key.encode(), None, facts, does), 0) is None


# --- the language


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{\n"Statement": [,]}', "line 2, column 15: no valid JSON"),
        ("[]", "line 1: a policy is a JSON object"),
        ("[" * 9000, "nested too deeply"),
        ('{"Version": "2020",\n"Statement": []}', "line 1, Version: unknown version"),
        ('{"Id": "{",\n"Statement": []}', "line 2, Statement: must be a list"),
        (text_of(ALL, ALL | {"Effect": "allow"}), "line 15, statement 2, Effect: must be Allow or Deny"),
        (text_of(ALL, {"Effect": "Deny", "Action": "*"}), "line 14, statement 2, Resource: a statement needs"),
        (text_of(ALL | {"Principal": "*"}), "statement 1, Principal: only a bucket's policy"),
        (text_of(ALL | {"Conditions": {}}), "statement 1, Conditions: unknown field"),
        (text_of(ALL | {"NotAction": "s3:*"}), "NotAction: a statement needs either"),
        (text_of(says("Deny", "GetObjekt")), "line 6, statement 1, Action: S3 has no action 's3:GetObjekt'"),
        (text_of(ALL | {"Action": "s4:GetObject"}), "Action: unknown action"),
        (text_of(ALL | {"Resource": "box/*"}), "Resource: 'box/*' is no resource"),
        (text_of(says("Allow", on="!box/${name}")), "NotResource: unknown variable '${name}'"),
        (text_of(says("Allow", on="box/${aws:username")), "Resource: unknown variable"),
        (text_of(says("Deny", Bool={"aws:MultiFactorAuthPresent": False})), "Condition: Atoll does not implement"),
        (text_of(says("Deny", IpAddress={"aws:SourceIp": "here"})), "Condition: Invalid value"),
        ('{"Statement": {"Effect": "Deny",\n"Effect": "Allow"}}', "line 2: the key 'Effect' is given twice"),
        (text_of(*[ALL] * 200), "and may have 20480"),
    ],
    ids=lambda text: text[:20],
)  # fmt: skip
def test_a_mistake_is_refused_with_its_place(text: str, message: str) -> None:
    with pytest.raises(Invalid) as caught:
        check_policy(text)
    assert message in str(caught.value)
    assert (caught.value.status, caught.value.code) == (400, "MalformedPolicy")


_JSON = st.recursive(
    st.none() | st.integers() | st.sampled_from(["", "*", "Allow", "s3:*", "${", "\ud800", "Bool", "s3:prefix"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["Bool", "s3:prefix", "{"]), inner),
    max_leaves=4,
)  # fmt: skip


@settings(max_examples=60, deadline=None)
@given(st.sampled_from(["Version", "Id", "Statement", "Sid", *ALL]), _JSON)
def test_any_value_in_any_field_is_taken_or_refused(field: str, value: Any) -> None:
    for document in ({"Statement": ALL, field: value}, {"Statement": ALL | {field: value}}):
        try:
            check_policy(json.dumps(document))
        except Invalid as error:
            str(error).encode()


def test_other_services_allow_nothing_and_are_no_error() -> None:
    others = [
        {"Effect": "Allow", "Action": ["admin:*"]},
        {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*", "Condition": {"StringLike": {"kms:Via": "*"}}},
        {"Sid": "", "Effect": "Allow", "Action": ["sts:*", "s3:GetObject"],
         "Resource": ["arn:aws:kms:r:1:key/*", "arn:aws:s3:::box/a"]},
    ]  # fmt: skip
    check_policy(text := "\ufeff" + text_of(*others).replace("\n", "\r\n"), session=True)
    who = under(text=text)
    assert may(who, Action.GetObject, "a")
    assert not may(who, Action.GetObject, "b")
    assert not may(who, Action.PutObject, "a")


@pytest.mark.parametrize("name", ["ann", "*", "a?n", "${*}", "a.n", "a%6En"])
def test_a_name_is_never_a_wildcard(name: str) -> None:
    """IDENTITY-1"""
    who = under(
        says("Allow", "GetObject", "box/${aws:username}/*"),
        says("Allow", "ListBucket", "box", StringLike={"s3:prefix": "${aws:username}/*"}),
        says("Allow", "PutObject", StringLike={"s3:x-amz-copy-source": "box/${aws:username}/*"}),
        who=replace(ANN, name=name),
    )
    assert may(who, Action.GetObject, f"{name}/a")
    assert may(who, Action.ListBucket, prefix=f"{name}/")
    assert may(who, Action.GetObject, "ann/a") == (name == "ann")
    assert may(who, Action.ListBucket, prefix="ann/") == (name == "ann")
    assert may(who, Action.PutObject, "a", copy_source="box/ann/a") == (name == "ann")


def test_a_name_stays_one_segment_and_escapes_are_text() -> None:
    who = under(says("Allow", on="box/${aws:username}/* box/${*}${?}${$}{x}"), who=replace(ANN, name="bob/x"))
    assert [may(who, Action.GetObject, key) for key in ("bob/x/a", "bob%2Fx/a", "*?${x}", "ab${x}")] == [
        *(False, True, True, False)
    ]
    named = says("Allow", StringEquals={"aws:username": "ann"})
    assert may(under(named), Action.GetObject, "a")
    assert not may(under(named, who=EVE), Action.GetObject, "a")


def test_backup_removes_no_version_and_changes_no_setting() -> None:
    who = under(text=BUILT_IN["backup"])
    writes = {
        action.policy_name(version)
        for action in Action
        for version in (None, "v")
        if action.on_bucket
        and layers_of(who).refusal(Ask(who, action, "box", b"a", version, S3(), NO_PARAMS), 0) is None
        and not action.policy_name(version).startswith(("s3:Get", "s3:List"))
    }
    assert writes == {"s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:PutObjectRetention"}


# --- the gate


@in_scene
async def test_a_layer_never_widens_a_right(scene: SimGate) -> None:
    """LAYERS-1, for random senders, layers, bucket policies and requests. `explain` agrees with `permit`."""
    dice, narrowed, kept = random.Random(30), 0, 0
    conditions: list[dict[str, Any]] = [
        *[{}] * 5,
        {"StringLike": {"s3:prefix": "d/*"}},
        {"StringEquals": {"s3:ExistingObjectTag/colour": "red"}},
        {"StringNotEquals": {"s3:x-amz-acl": "private"}},
        {"Null": {"s3:RequestObjectTag/colour": "true"}},
    ]
    actions = ["*", "*", "Get*", "Put*", "List*", "!DeleteObjectVersion", "DeleteObject PutBucketPolicy"]
    places = ["*", "*", "box", "box/*", "box/d/* box", "!box/red", "second*"]

    def statements() -> list[dict[str, Any]]:
        effects = ["Allow", *dice.choices(["Allow", "Deny"], k=dice.randrange(3))]
        return [
            says(one, dice.choice(actions), dice.choice(places), **dice.choice(conditions)) for one in effects
        ]

    on_keys = [
        Action.GetObject,
        Action.PutObject,
        Action.DeleteObject,
        Action.PutObjectAcl,
        Action.LiftLegalHold,
    ]
    for _ in range(120):
        rules = [
            rule(dice.choice(["Allow", "Deny"]), dice.choice(actions[:5])) for _ in range(dice.randrange(3))
        ]
        await scene.govern(*rules)
        parent = dice.choice([ANN, ANN, EVE, OPERATOR, key_with(read=True), under(*statements())])
        child = under(*statements(), who=parent, of=dice.choice(["user", "key", "session"]))
        for _ in range(12):
            action = dice.choice(dice.choice([on_keys, on_keys, list(Action)]))
            key = dice.choice([b"red", b"plain", b"d/a"]) if action in on_keys else b""
            asked = action, key, dice.choice([None, "null"])
            does = {
                "by": dice.choice([Api, S3])(),
                "prefix": dice.choice([b"", b"d/"]),
                "tags": dice.choice([None, RED]),
            }
            wide, narrow = [await scene.answer(who, *asked, **does) == OK for who in (parent, child)]
            assert wide or not narrow, (parent, child, rules, asked, does)
            narrowed, kept = narrowed + (wide and not narrow), kept + narrow
        told = await scene.gate.explain(child, "GetObject", "box", b"red")
        assert told.allowed == (await scene.s3(child, Action.GetObject, b"red") == OK)
    assert min(narrowed, kept) > 100


@in_scene
async def test_what_is_missing_or_empty_allows_nothing(scene: SimGate) -> None:
    whole = NamedPolicy("readwrite", BUILT_IN["readwrite"])
    for policies in (
        (),
        (whole, NamedPolicy("gone", "")),
        (whole, NamedPolicy("newer", text_of(ALL | {"Since": 1}))),
    ):
        who = replace(ANN, limits=(Layer("user", policies),))
        assert await scene.answer(who, Action.GetObject, b"plain") == NO
        assert await scene.answer(who, Action.DescribeBucket) == NO
    for who in (under(ALL, who=OPERATOR), replace(OPERATOR, temporary=True)):
        assert await scene.answer(who, Action.Operate) == NO


@in_scene
async def test_a_limited_sender_can_be_locked_out_of_the_policy(scene: SimGate) -> None:
    """GATE-3"""
    await scene.govern(rule("Deny"))
    senders = (ANN, under(ALL), replace(ANN, temporary=True))
    assert [await scene.answer(who, Action.PutBucketPolicy) for who in senders] == [OK, NO, NO]


@in_scene
async def test_only_a_public_acl_in_a_put_needs_an_allow(scene: SimGate) -> None:
    who, also = under(text=BUILT_IN["writeonly"]), (Action.PutObjectAcl, Action.PutObjectTagging)
    for acl, answer in (("private", OK), ("bucket-owner-full-control", OK), ("public-read", NO)):
        assert await scene.s3(who, Action.PutObject, b"a", told={"s3:x-amz-acl": acl}, also=also) == answer
    assert await scene.s3(who, Action.PutObject, b"a", also=(Action.PutObjectLegalHold,)) == NO


@in_scene
async def test_a_sender_opens_only_what_it_has(scene: SimGate) -> None:
    """LAYERS-2"""

    async def opens(who: Principal, action: str = "", on: str = "", acl: str = "") -> bool:
        async def change() -> None:
            await scene.permit(who, Action.PutBucketPolicy)
            policy = Policy.parse(
                json.dumps({"Statement": rule("Allow", action or "*", on=on or "box")}), "box", {}
            )
            await need_grantable("box", opened_by_acl(acl) if acl else opened_by(policy, "box"))

        return await request(change()) == OK

    sets = says("Allow", "PutBucketPolicy")
    folder = under(sets, says("Allow", "GetObject", "box/d/*"))
    assert await opens(folder, "GetObject", "box/d/public/*")
    assert await opens(under(ALL), "*", "box*")
    assert await opens(under(ALL, says("Deny", "DeleteBucket")), "GetObject", "box/*")
    assert await opens(under(ALL), acl="public-read-write")
    assert not await opens(folder, "GetObject", "box/*")
    assert not await opens(folder, "GetObject", "b*/d/*")
    assert not await opens(folder, "Get*", "box/d/*")
    assert not await opens(folder, acl="public-read")
    assert not await opens(under(sets, says("Allow", "GetObject", "box/d/?")), "GetObject", "box/d/*")
    assert not await opens(under(sets, says("Allow", "GetObject", "box/d/${?}")), "GetObject", "box/d/?")
    assert not await opens(under(sets, says("Allow", "GetObject", "!box/secret")), "GetObject", "box/*")
    assert not await opens(
        under(sets, says("Allow", Bool={"aws:SecureTransport": True})), "GetObject", "box/*"
    )
    for denied in ("box/secret/*", "*/secret", "*.key", "!box/d/*"):
        assert not await opens(under(ALL, says("Deny", "GetObject", denied)), "GetObject", "box/*"), denied
    assert await scene.answer(under(says("Allow", "Put*")), Action.PutObjectAcl, b"plain") == NO


@in_scene
async def test_lists_show_the_names_that_the_policies_reach(scene: SimGate) -> None:
    async def shown(who: Principal, by: Api) -> str:
        permit = await scene.permit(who, Action.ListAllMyBuckets, bucket="", by=by)
        return " ".join([*filter(permit.shows, ("box", "second")), *["totals"] * permit.shows_totals])

    home = under(says("Allow", "ListBucket", "box", StringLike={"s3:prefix": "d/*"}))
    for who, at_api, at_s3 in (
        (under(ALL), "box second totals", "box second totals"),
        (under(says("Allow", on="box box/*"), who=under(ALL)), "box", "box"),
        (under(ALL, says("Deny", on="!box box/*")), "box", "box"),
        (home, "box", ""),
    ):
        assert (await shown(who, Api()), await shown(who, S3())) == (at_api, at_s3)
    sight = Visibility(scene.gate, home, Api())
    names = (("box", b"d/a"), ("box", b"e/a"), ("second", b"d/a"), ("gone", b"d/a"))
    assert [await sight.has(*name) for name in names] == [True, False, False, False]


@in_scene
async def test_an_explanation_names_what_decides(scene: SimGate) -> None:
    staff = NamedPolicy(
        "docs", text_of(ALL, says("Deny", on="box/secret/*") | {"Sid": "Secrets"}), "group staff"
    )
    who = under(says("Allow", "Get*"), who=replace(ANN, limits=(Layer("user", (staff,)),)), of="key")
    tagged = under(ALL, says("Deny", StringEquals={"s3:ExistingObjectTag/colour": "red"}))
    await scene.govern(rule("Allow", "GetObject", on="box/plain"), rule("Deny", on="box/closed"))
    for sender, action, key, allowed, words in (
        (who, "getobject", "a", True, "statement 1 of policy 'docs' of group staff and by statement 1 of policy 'mine'"),
        (who, "s3:GetObject", "secret/a", False, "statement 2 (Secrets) of policy 'docs' of group staff denies"),
        (who, "DeleteObjectVersion", "a", False, "no policy of the access key (mine) allows s3:DeleteObjectVersion"),
        (who, "ListBucket", "d/", False, "for the prefix 'd/' in bucket 'box'"),
        (who, "ListAllMyBuckets", "", False, "so a list has only"),
        (who, "GetObject", "closed", False, "statement 2 of the bucket's policy denies"),
        (tagged, "GetObject", "red", False, "statement 2 of policy 'mine' of the user denies"),
        (ANN, "PutObject", "a", True, "the bucket is its tenant's"),
        (ANN, "CreateBucket", "", True, "no policy or grants"),
        (key_with(read=True), "GetObject", "d/a", True, "the grants"),
        (key_with(read=True), "GetObject", "a", False, "may not read"),
        (EVE, "GetObject", "plain", True, "the rules of the bucket"),
        (EVE, "GetObject", "closed", False, "the bucket is another tenant's"),
        (EVE, "GetBucketPolicy", "", False, "the bucket is another tenant's"),
    ):  # fmt: skip
        told = await scene.gate.explain(sender, action, "box", key.encode())
        assert (told.allowed, words in told.reason) == (allowed, True), told.reason
    assert (CALLER.get(), JUDGED.get()) == (NOBODY, None)
    assert not (await scene.gate.explain(ANN, "GetObject", "gone", b"a")).allowed
    for action, key, words in (("GetObjekt", "a", "try s3:GetObject"), ("GetObject", "", "needs a key")):
        with pytest.raises(Invalid, match=words):
            await scene.gate.explain(ANN, action, "box", key.encode())


@in_scene
async def test_the_guest_of_a_link_learns_no_policy(scene: SimGate) -> None:
    guest = replace(under(says("Deny"), who=key_with(read=True)), access_key="")
    with pytest.raises(Denied, match=r"^whoever has made this link may not read this$"):
        await scene.permit(guest, Action.GetObject, b"d/a")
