"""The gate, on one simulated peer. tests/cluster/identity/access/test_gate.py asks it through both ports."""

import itertools
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Denied, Unavailable
from peer.identity.access import notice
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS
from peer.identity.access.rules import BLOCK, ENFORCED, IGNORE_ACLS, OWNERSHIP, POLICY, RESTRICT
from peer.identity.accounts.principal import ANONYMOUS, ROOT, Principal
from peer.identity.accounts.records import Grant
from peer.objects import fields
from peer.objects.callers import CALLER, Caller, acting_for, as_system
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.heads import ACL
from peer.objects.store import Deleted
from tests.support.accounts.gate_scene import (
    ANN,
    BOB,
    EVE,
    MISSING,
    NO,
    OK,
    OPERATOR,
    RED,
    RIVALS,
    S3,
    TEAM,
    Api,
    SimGate,
    in_scene,
    key_with,
    outcome,
    request,
    rule,
)

# --- roles and grants

SENDERS = {
    "user": ANN,
    "viewer": replace(ANN, viewer=True),
    "operator": replace(ANN, operator=True),
    "reader": key_with(read=True),
    "writer": key_with(write=True),
    "both": key_with(read=True, write=True),
    "unlocker": key_with(write=True, unlock=True),
    "reads-all": key_with("", read=True),
    "writes-all": key_with("", write=True),
    "elsewhere": replace(ANN, grants=(Grant("second", "", True, True),), unlock=True),
}
WHOLE = "user viewer operator"
READS, WRITES = f"{WHOLE} reader both reads-all", f"{WHOLE} writer both unlocker writes-all"
KNOWS = f"{READS} {WRITES}"
MAY = {
    "Anybody Authenticated ListAllMyBuckets": " ".join(SENDERS),
    "ViewCluster": "viewer operator",
    "Operate ManageBucket": "operator",
    "GetObject GetObjectAttributes GetObjectTagging GetObjectAcl GetObjectRetention GetObjectLegalHold": READS,
    "ListMultipartUploadParts ListBucket ListBucketVersions ListBucketMultipartUploads": READS,
    "PutObject DeleteObject AbortMultipartUpload PutObjectTagging DeleteObjectTagging": WRITES,
    "PutObjectRetention PutObjectLegalHold": WRITES,
    "PutObjectAcl": f"{WHOLE} both",
    "LiftLegalHold BypassGovernanceRetention": f"{WHOLE} unlocker",
    "ListOwnUploads DescribeBucket HeadBucket GetBucketLocation GetBucketVersioning": KNOWS,
    "CreateBucket": f"{WHOLE} writes-all",
}


@in_scene
async def test_roles_and_grants_allow_what_the_table_says(scene: SimGate) -> None:
    """Actions that it leaves out are about settings: to read one needs the whole bucket, to change one no grants."""
    listed = {name: who for names, who in MAY.items() for name in names.split()}
    for action in Action:
        wanted = listed.get(action.name, f"{WHOLE} reads-all" if action.name.startswith("Get") else WHOLE)
        asked = {"prefix": b"d/"} if action.name.startswith("ListBucket") else {"key": b"d/a"}
        answers = {name: await scene.answer(who, action, **asked) for name, who in SENDERS.items()}
        assert answers == {name: OK if name in wanted.split() else NO for name in SENDERS}, action
        assert (await scene.s3(ANONYMOUS, action) == OK) == (action is Action.Anybody), action
    assert len(Action) == len(Action.__members__), "an action is another's alias"


@in_scene
async def test_a_refusal_says_what_the_key_lacks(scene: SimGate) -> None:
    for action, lacks in {
        Action.GetObject: "read 'a' in",
        Action.HeadBucket: "read",
        Action.PutObject: "write 'a' in",
        Action.PutObjectAcl: "write 'a' in",
        Action.LiftLegalHold: "write 'a' in",
        Action.CreateBucket: "write",
        Action.DeleteBucket: "change",
    }.items():
        with pytest.raises(Denied, match=f"may not {lacks} bucket 'box'"):
            await scene.permit(SENDERS["elsewhere"], action, b"a")
    assert not (await scene.permit(SENDERS["writer"], Action.ListAllMyBuckets)).shows("box", b"d/a")
    assert (await scene.permit(SENDERS["reader"], Action.ListAllMyBuckets)).shows("box", b"d/a")


@in_scene
async def test_a_grant_covers_only_its_prefix(scene: SimGate) -> None:
    key = key_with(read=True, write=True, unlock=True)
    for action in (Action.GetObject, Action.PutObject, Action.PutObjectAcl, Action.LiftLegalHold):
        assert await scene.answer(key, action, b"other") == NO
    assert await scene.answer(key, Action.ListBucket) == NO
    assert await scene.answer(SENDERS["reads-all"], Action.ListBucket) == OK
    assert await request(scene.gate.offer(key, Action.DeleteObject, "box", b"other", None, Api())) == NO
    permit = await scene.permit(key, Action.GetObject, b"d/a")
    assert await permit.allows(Action.PutObject) and not await permit.allows(Action.GetObject, b"other")
    assert permit.shows("box") and permit.shows("box", b"d/a")
    assert not permit.shows("second") and not permit.shows("box", b"other")


# --- what a permit opens


@in_scene
async def test_a_request_finds_only_the_buckets_that_it_has_permits_for(scene: SimGate) -> None:
    """GATE-1."""
    find = scene.objects.buckets.find
    await scene.gate.look("box", cached=True)
    await scene.gate.find(ANN, "box")
    assert await outcome(scene.gate.find(EVE, "box")) == await outcome(find("box")) == MISSING
    await scene.permit(ANN, Action.Authenticated)
    assert await outcome(find("box")) == MISSING
    permit = await scene.permit(ANN, Action.GetObject, b"red")
    assert permit.objects is scene.objects and permit.bucket == scene.gate.cached("box") == await find("box")
    assert CALLER.get() == ANN.caller and await outcome(find("second")) == MISSING
    await scene.permit(ANN, Action.GetObject, b"red", bucket="second")
    assert await outcome(find("box")) == await outcome(find("second")) == OK


@in_scene
async def test_an_owners_plain_request_is_not_judged(scene: SimGate) -> None:
    await scene.gate.look("box", cached=True)
    with patch("peer.identity.access.gate.Judge", None):
        first = await scene.permit(ANN, Action.GetObject, b"red")
        permit = await scene.gate.offer(ANN, Action.DeleteObject, "box", b"red", None, Api())
        assert (
            permit is not None and permit.guard(None) is None and await first.allows(Action.GetObjectTagging)
        )
    assert await permit.deletions.run("box", [Deletion(b"red")]) == [Deleted(True, None, False)]


@in_scene
async def test_operators_find_the_buckets_of_others_but_not_their_objects(scene: SimGate) -> None:
    async def finds(who: Principal, action: Action) -> None:
        await (await scene.permit(who, action)).objects.buckets.find("box")

    for action in (Action.DescribeBucket, Action.ManageBucket):
        assert await request(finds(OPERATOR, action)) == OK
    for who, action in (
        (EVE, Action.DescribeBucket),
        (OPERATOR, Action.CreateBucket),
        (ROOT, Action.GetObject),
    ):
        assert await request(finds(who, action)) == MISSING
    assert await request(finds(ANN, Action.DescribeBucket)) == OK
    permit = await scene.permit(OPERATOR, Action.Operate)
    for block, found in (
        (permit.everywhere(), OK),
        (permit.of_tenant(TEAM), OK),
        (permit.of_tenant(RIVALS), MISSING),
    ):
        with block:
            assert await outcome(permit.objects.buckets.find("box")) == found
    permit = await scene.permit(ANN, Action.Authenticated)
    for widen in (permit.everywhere, lambda: permit.of_tenant(RIVALS)):
        with pytest.raises(Denied):
            widen()


# --- policies


@in_scene
async def test_a_deny_binds_its_principals_on_both_ports(scene: SimGate) -> None:
    for who, denied in (("ann", [ANN]), ("team", [ANN, BOB]), ("!ann", [BOB]), ("rivals", [])):
        await scene.govern(rule("Deny", "GetObject", who, "box/red"), rule("Allow"))
        for one in (ANN, BOB):
            wanted = NO if one in denied else OK
            assert await scene.answer(one, Action.GetObject, b"red") == wanted
            assert await scene.s3(one, Action.GetObject, b"red") == wanted
            assert await scene.answer(one, Action.GetObject, b"plain") == OK
    await scene.govern(rule("Deny"))
    with pytest.raises(
        Denied, match=r"^the policy of bucket 'box' denies s3:GetObject for 'red' in it; see `atoll"
    ):
        await scene.permit(ANN, Action.GetObject, b"red")
    with pytest.raises(Denied, match="denies s3:DeleteObjectVersion or s3:DeleteObject for 'red'"):
        await scene.permit(ANN, Action.DeleteObject, b"red", version="null")
    with pytest.raises(Denied, match="denies s3:PutObject or s3:PutObjectTagging for 'red'"):
        await scene.permit(ANN, Action.PutObject, b"red", tags={"a": "b"})
    with pytest.raises(Denied, match="denies s3:ListBucket for it; "):
        await scene.permit(ANN, Action.HeadBucket)


@in_scene
async def test_policies_know_actions_by_the_names_of_s3(scene: SimGate) -> None:
    named = [
        (action, "null", action.name.replace("Object", "ObjectVersion"))
        for action in Action
        if action.name.partition("Object")[1:]
        in (("Object", rest) for rest in ("Attributes", "Tagging", "Acl"))
        or action in (Action.GetObject, Action.DeleteObject)
    ]
    for action, version, name in (
        *named,
        (Action.GetObject, None, "GetObject"),
        (Action.GetObjectRetention, "null", "GetObjectRetention"),
        (Action.LiftLegalHold, None, "PutObjectLegalHold"),
        (Action.HeadBucket, None, "ListBucket"),
        (Action.ListOwnUploads, None, "ListBucketMultipartUploads"),
    ):
        assert action.policy_name(version) == f"s3:{name}"
    await scene.govern(rule("Deny", "GetObjectVersion*"))
    assert await scene.answer(ANN, Action.GetObject, b"red", "null") == NO
    permit = await scene.permit(ANN, Action.DeleteObject, b"red", "null")
    offered = scene.gate.offer
    assert await offered(ANN, Action.GetObject, "box", b"red", "null", Api()) is None
    assert await offered(ANN, Action.GetObject, "box", b"red", None, Api()) is not None
    assert not permit.allows_all and not await permit.allows(Action.GetObjectTagging)
    assert await permit.allows(Action.GetObjectTagging, b"plain")


@in_scene
async def test_nobody_is_locked_out_and_nobody_else_gets_the_policy(scene: SimGate) -> None:
    """GATE-3."""
    changes = (Action.PutBucketPolicy, Action.DeleteBucketPolicy)
    await scene.govern(rule("Deny"))
    assert await scene.answer(ANN, Action.PutBucketCORS) == NO
    for action in (*changes, Action.GetBucketPolicy, Action.DescribeBucket):
        assert await scene.answer(ANN, action, by=(port := Api())) == OK and port.audited is None
    for action in changes:
        for port in (Api(), S3()):
            assert await scene.answer(ROOT, action, by=port) == OK
            assert port.audited == ("bucket.change", "box")
        assert await scene.answer(OPERATOR, action) == MISSING
    assert await scene.s3(ROOT, Action.GetBucketPolicy) == await scene.s3(ROOT, Action.PutBucketCORS) == NO
    await scene.govern(rule("Allow"))
    assert await scene.s3(EVE, Action.PutBucketPolicy) == "405 MethodNotAllowed"
    with acting_for(ROOT.caller.tenant):
        await scene.elsewhere.buckets.create("roots", 1)
    assert (
        await scene.answer(ROOT, changes[0], bucket="roots", by=(port := Api())) == OK
        and port.audited is None
    )


@in_scene
async def test_an_allow_admits_others_only_at_the_s3_port(scene: SimGate) -> None:
    await scene.govern(rule("Allow", "GetObject", "rivals"), rule("Allow", "ListBucket", on="box"))
    assert await scene.s3(EVE, Action.GetObject, b"red") == await scene.s3(ANONYMOUS, Action.ListBucket) == OK
    assert (
        await scene.s3(ANONYMOUS, Action.GetObject, b"red")
        == await scene.s3(EVE, Action.PutObject, b"red")
        == NO
    )
    assert await scene.answer(EVE, Action.GetObject, b"red") == MISSING
    assert await scene.s3(EVE, Action.GetObject, b"red", also=(Action.GetObjectAttributes,)) == NO
    await scene.govern(rule("Allow"), **{BLOCK: f"{IGNORE_ACLS} {RESTRICT}"})
    assert (await scene.s3(EVE, Action.GetObject, b"red"), await scene.s3(ANN, Action.GetObject, b"red")) == (
        NO,
        OK,
    )
    await scene.govern(rule("Allow", who="rivals"), **{BLOCK: RESTRICT})
    assert await scene.s3(EVE, Action.GetObject, b"red") == OK


@in_scene
async def test_conditions_see_what_a_request_does(scene: SimGate) -> None:
    """ACCESS-3. Each case: a condition key, the value that it must have, and the request."""
    get, put, listing = Action.GetObject, Action.PutObject, Action.ListBucket
    cases: list[tuple[str, str | None, Action, dict[str, Any]]] = [
        ("s3:ExistingObjectTag/colour", "red", get, {"key": b"red"}),
        ("s3:ExistingObjectTag/colour", None, get, {"key": b"plain"}),
        ("s3:ExistingObjectTag/colour", None, get, {"key": b"red", "version": "0" * 32}),
        ("s3:ExistingObjectTag/colour", None, listing, {}),
        ("s3:RequestObjectTag/colour", "red", put, {"key": b"a", "tags": RED}),
        ("s3:RequestObjectTag/colour", None, put, {"key": b"red", "tags": {}}),
        ("s3:prefix", "\ufffd/", listing, {"prefix": b"\xff/"}),
        ("s3:prefix", None, listing, {}),
        ("s3:delimiter", "\ufffd", listing, {"delimiter": b"\xff"}),
        ("s3:max-keys", "0", listing, {"limit": 0}),
        ("s3:VersionId", "null", get, {"key": b"red", "version": "null"}),
        ("s3:x-amz-acl", "public-read", Action.PutObjectAcl, {"key": b"red", "acl": "public-read"}),
        ("s3:x-amz-copy-source", "box/a%20b/c=", put, {"key": b"a", "source": ("box", b"a b/c=")}),
        ("s3:x-amz-metadata-directive", "REPLACE", put, {"source": ("box", b"a"), "replaces_metadata": True}),
    ]
    for key, value, action, asked in cases:
        condition = {"Null": {key: True}} if value is None else {"StringEquals": {key: value}}
        await scene.govern(rule("Deny", **condition))
        assert await scene.answer(ANN, action, **asked) == NO, (key, value)
    for key in ("aws:CurrentTime", "aws:EpochTime"):
        now_s = scene.peer.env.wall_us() // 10**6
        await scene.govern(rule("Deny", DateGreaterThan={key: now_s - 1}, DateLessThan={key: now_s + 9}))
        assert await scene.answer(ANN, get, b"red") == NO


@in_scene
async def test_a_further_action_is_judged_by_its_own_key_and_head(scene: SimGate) -> None:
    red = {"StringEquals": {"s3:ExistingObjectTag/colour": "red"}}
    await scene.govern(rule("Deny", "GetObject", **red))
    with as_system():
        head = (await scene.elsewhere.find("box", b"red")).head
    permit, get = await scene.permit(ANN, Action.PutObject, b"red", head=head), Action.GetObject
    assert [await permit.allows(get, key) for key in (b"red", b"plain")] == [False, True]
    assert not await permit.allows(get, b"plain", head)
    for key, allowed in ((b"red", False), (b"plain", True)):
        assert (await scene.gate.offer(ANN, get, "box", key, None, Api()) is not None) == allowed
    await scene.govern(rule("Deny", on="box/\ufffd"))
    with pytest.raises(Denied, match="for '\ufffd' in it"):
        await scene.permit(ANN, get, b"\xff")


@in_scene
async def test_a_header_counts_only_for_the_actions_that_obey_it(scene: SimGate) -> None:
    """ACCESS-3."""
    every = {Action.GetObject, Action.PutObject, Action.PutObjectAcl, Action.PutBucketAcl}
    for key, obeyed in {
        "s3:x-amz-acl": every - {Action.GetObject},
        "s3:x-amz-storage-class": {Action.PutObject},
        "s3:requestobjecttag/colour": {Action.PutObject},
        **dict.fromkeys(("s3:x-amz-copy-source", "s3:x-amz-content-sha256", "aws:referer"), every),
        **dict.fromkeys(("s3:delimiter", "s3:max-keys"), every),
    }.items():
        await scene.govern(rule("Deny", StringEquals={key: "so"}))
        assert {one for one in every if await scene.s3(ANN, one, b"a", told={key: "so"}) == NO} == obeyed, key


@in_scene
async def test_the_api_is_denied_only_what_every_equal_s3_request_would_be(scene: SimGate) -> None:
    """ACCESS-4."""
    encryption = "s3:x-amz-server-side-encryption"
    for key, value, wanted in (
        ("s3:x-amz-acl", "private", OK),
        ("s3:x-amz-acl", "bucket-owner-full-control", OK),
        ("s3:x-amz-acl", "public-read", NO),
        ("s3:x-amz-storage-class", "STANDARD", OK),
        ("s3:x-amz-metadata-directive", "COPY", OK),
        ("s3:x-amz-metadata-directive", "REPLACE", NO),
        (encryption, "AES256", NO),
    ):
        await scene.govern(rule("Deny", StringNotEquals={key: value}))
        assert await scene.answer(ANN, Action.PutObject, b"a", source=("box", b"red")) == wanted, (key, value)
        assert await scene.s3(ANN, Action.PutObject, b"a") == NO
    with as_system():
        plain = await scene.elsewhere.buckets.find("box")
        await scene.elsewhere.buckets.reconfigure(plain, lambda one: replace(one, key_number=1))
    assert await scene.answer(ANN, Action.PutObject, b"a") == OK
    await scene.govern(rule("Deny", Null={"s3:x-amz-acl": False}), rule("Deny", Null={encryption: False}))
    assert await scene.answer(ANN, Action.PutObject, b"a") == OK


@in_scene
async def test_tags_and_parts_are_judged_by_what_is_stored(scene: SimGate) -> None:
    put = Action.PutObject
    await scene.govern(rule("Deny", "PutObjectTagging"))
    assert (await scene.answer(ANN, put, b"a", tags=RED), await scene.answer(ANN, put, b"a", tags={})) == (
        NO,
        OK,
    )
    assert await scene.answer(ANN, Action.DeleteObject, b"a", tags=RED) == OK
    with acting_for(TEAM):
        begin = scene.elsewhere.multipart.begin
        red, bare = (
            await begin("box", b"a", content_type="", tags=RED),
            await begin("box", b"a", content_type=""),
        )
        public = await begin("box", b"a", content_type="", more={ACL: "public-read"})
    await scene.govern(rule("Deny", StringNotEquals={"s3:RequestObjectTag/colour": "red"}))
    assert await scene.answer(ANN, put, b"a", tags_later=True) == OK
    assert [await scene.answer(ANN, put, b"a", upload=one) for one in (red, bare, "0" * len(red))] == [
        OK,
        NO,
        OK,
    ]
    assert await scene.answer(ANN, Action.AbortMultipartUpload, b"a", upload=red) == NO
    await scene.govern(rule("Deny", StringEquals={"s3:x-amz-acl": "public-read"}))
    assert [await scene.s3(ANN, put, b"a", upload=one) for one in (public, bare)] == [NO, OK]
    await scene.govern(
        rule("Deny", Null={"s3:x-amz-acl": True}), rule("Deny", Null={"s3:x-amz-storage-class": True})
    )
    begun = replace(ANN, caller=Caller(TEAM))  # only who has begun an upload was judged by its headers
    assert [await scene.s3(who, put, b"a", upload=bare) for who in (begun, ANN)] == [OK, NO]


# --- ACLs


@in_scene
async def test_the_acl_of_a_bucket_lets_others_list_and_add(scene: SimGate) -> None:
    reads = {"ListBucket", "ListBucketVersions", "ListBucketMultipartUploads", "HeadBucket"}
    writes = {"PutObject", "DeleteObject", "AbortMultipartUpload", "ListMultipartUploadParts"}
    for rights, of_eve, of_stranger in (
        ({ACL: "public-read-write"}, reads | writes, reads | writes),
        ({ACL: "public-read"}, reads, reads),
        ({ACL: "authenticated-read"}, reads, set()),
        ({ACL: "public-read", BLOCK: IGNORE_ACLS}, set(), set()),
        ({ACL: "public-read", OWNERSHIP: ENFORCED}, set(), set()),
        ({}, set(), set()),
    ):
        await scene.govern(**rights)  # type: ignore[arg-type]
        for who, wanted in ((EVE, of_eve), (ANONYMOUS, of_stranger)):
            assert {
                one.name for one in Action if one.has_rules and await scene.s3(who, one, b"red") == OK
            } == wanted


@in_scene
async def test_an_acl_reaches_nothing_that_others_have_stored(scene: SimGate) -> None:
    """ACCESS-2."""
    put, wanted = Action.PutObject, Conditions(frozenset("*"))
    await scene.govern(rule("Allow", "PutObject", on="box/free"), acl="public-read-write")
    assert await scene.s3(EVE, Action.DeleteObject, b"a", "null") == NO
    for also, answer in (
        (Action.PutObjectAcl, OK),
        (Action.PutObjectRetention, NO),
        (Action.PutObjectLegalHold, NO),
    ):
        assert await scene.s3(EVE, put, b"a", also=(also,)) == answer
    by_acl = await scene.permit(EVE, put, b"a", by=S3())
    by_policy = await scene.permit(EVE, put, b"free", by=S3(), also=(Action.PutObjectAcl,))
    theirs = (await by_acl.objects.find("box", b"red")).head
    hers = theirs._replace(more=fields.USER.into(None, b"eve"))
    for asked, head in itertools.product((None, wanted), (None, theirs, hers)):
        for permit, user in ((by_acl, b"eve"), (by_policy, None)):
            expected = replace(asked or Conditions(), user=user).refusal(head)
            assert repr(permit.guard(asked).refusal(head)) == repr(expected)
    deleting = await scene.permit(EVE, Action.DeleteObject, b"a", by=S3())
    assert deleting.guard(wanted) == replace(wanted, user=b"eve")
    senders = (EVE, ANONYMOUS, ROOT)
    for owner in senders:
        permit = await scene.permit(owner, put, b"a", by=S3())
        upload = await permit.objects.multipart.begin("box", b"a", content_type="", more=permit.begun_by())
        assert [who for who in senders if await scene.s3(who, put, b"a", upload=upload) == OK] == [owner]


@in_scene
async def test_only_those_who_may_list_learn_that_a_key_is_missing(scene: SimGate) -> None:
    """ACCESS-1."""
    get = Action.GetObject
    await scene.put(b"public", acl="public-read")
    await scene.put(b"odd", acl="of-a-later-version")
    await scene.govern(rule("Allow", "ListBucket", on="box", StringLike={"s3:prefix": "d/*"}))
    answers = [await scene.s3(EVE, get, key) for key in (b"public", b"red", b"odd", b"d/missing", b"missing")]
    assert answers == [OK, NO, NO, OK, NO]
    assert await scene.s3(EVE, Action.GetObjectAttributes, b"public") == OK
    hidden = [(EVE, get, b"public"), (EVE, get, b"d/missing"), (ANN, get, b"missing")]
    assert [await (await scene.permit(*one, by=S3())).hides_missing() for one in hidden] == [
        True,
        False,
        False,
    ]
    await scene.govern(
        rule("Allow", "ListBucket", on="box", Null={"s3:VersionId": True}), rule("Allow", "GetObject*")
    )
    assert not await (await scene.permit(EVE, get, b"missing", "null", by=S3())).hides_missing()
    assert not await (await scene.permit(EVE, Action.ListBucket, by=S3(), prefix=b"d/")).hides_missing()


# --- changes of rights (GATE-2)


@in_scene
async def test_outdated_rights_neither_refuse_nor_allow(scene: SimGate) -> None:
    async def reads(by: Api) -> None:
        await (await scene.permit(ANN, Action.GetObject, b"red", by=by)).objects.find("box", b"red")

    await scene.govern(rule("Deny"))
    await scene.govern(heard=False)
    assert await scene.gate.offer(ANN, Action.GetObject, "box", b"red", None, Api(), NO_PARAMS) is None
    assert await request(reads(Api())) == OK
    for rules, by, wanted in (
        ([rule("Deny")], Api(), NO),
        ([rule("Deny", "PutObject")], Api(), OK),
        ([rule("Deny", "PutObject")], S3(), OK),
        ([rule("Deny")], S3(), NO),
    ):
        await scene.govern()
        await scene.govern(*rules, heard=False)
        assert await request(reads(by)) == wanted
    await scene.govern()
    await scene.govern(rule("Deny"), heard=False)
    assert await scene.answer(ANN, Action.PutBucketCORS) == NO


@in_scene
async def test_all_permits_of_a_request_hold_under_the_same_rights(scene: SimGate) -> None:
    async def copies(heard: bool, *rules: dict[str, Any]) -> None:
        source = await scene.permit(ANN, Action.GetObject, b"red")
        await scene.permit(ANN, Action.GetObject, b"plain")
        await scene.govern(*rules, heard=heard)
        target = await scene.permit(ANN, Action.PutObject, b"copy")
        await target.objects.find("box", b"red")
        assert source.rights == target.rights and source.bucket == target.bucket
        assert (POLICY in source.rights) == bool(rules)

    for heard in (True, False):
        for rules, wanted in (
            ([rule("Deny", on="box/red")], NO),
            ([rule("Deny", on="box/else")], OK),
            ([], OK),
        ):
            await scene.govern(rule("Allow"))
            assert await request(copies(heard, *rules)) == wanted


@in_scene
async def test_a_request_loses_a_bucket_that_is_given_away(scene: SimGate) -> None:
    await scene.gate.look("box", cached=True)
    permit = await scene.permit(ANN, Action.GetObject, b"red")
    with as_system():
        await scene.elsewhere.buckets.set_tenant("box", RIVALS)
    assert await outcome(scene.gate.reach(ANN, "box", permit.ask.facts, cached=True)) == OK
    assert await outcome(scene.gate.find(ANN, "box")) == MISSING
    assert await outcome(permit.objects.find("box", b"red")) == MISSING


# --- the notice


@in_scene
async def test_an_upgraded_peer_names_the_denies_for_a_week(scene: SimGate) -> None:
    def started() -> notice.Widened:
        return notice.Widened(scene.peer.replica, scene.objects)

    named = {"all": "*", "user": "ann", "team": "team", "but-ann": "!ann"}
    for name, who in (named | {"rivals": "rivals", "but-team": "!team", "but-all": "!*"}).items():
        with acting_for(TEAM):
            await scene.elsewhere.buckets.create(name, 1)
        await scene.govern(rule("Deny", who=who, on=name), name=name)
    await scene.govern(rule("Deny"))
    await scene.govern(rule("Allow"), heard=False)
    await scene.govern(name="second", acl="public-read")
    page, failures = scene.objects.buckets.page, [Unavailable("no majority")]

    async def few(after: str, _: int) -> Any:
        if after and failures:
            raise failures.pop()
        found, rest = await page(after, 4)
        return [*found, *(replace(one, name="deleted-since") for one in found)], rest

    scene.objects.buckets.page = few  # type: ignore[assignment,method-assign]
    scene.peer.replica.identity.boot = 2
    await (first := started()).look()
    assert first.names() == sorted(named) and not failures
    await scene.govern(rule("Deny"))
    now_us = scene.peer.env.wall_us()
    for days, wanted in ((6.99, sorted(named)), (7.01, [])):
        scene.peer.env.own_us = lambda days=days: now_us + int(days * 86_400e6)  # type: ignore[method-assign,misc]
        await (later := started()).look()
        assert later.names() == wanted


@in_scene
async def test_a_new_peer_names_no_denies(scene: SimGate) -> None:
    await scene.govern(rule("Deny"))
    for boot in (1, 2):
        scene.peer.replica.identity.boot = boot
        await (widened := notice.Widened(scene.peer.replica, scene.objects)).look()
        assert widened.names() == []
