"""What the gate makes of shares: ann of the team shares in `box` with eve, who is of another tenant."""

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from peer.identity.access.actions import Action
from peer.identity.access.facts import ACL_KEY, Facts
from peer.identity.access.gate import Gate
from peer.identity.access.shares import Share
from peer.identity.accounts.principal import Layer, NamedPolicy, Principal
from peer.identity.accounts.records import Grant
from peer.objects import pages
from peer.objects.callers import acting_for, as_system
from peer.objects.fields import USER
from peer.objects.heads import ENABLED, SUSPENDED, Bucket, Head
from peer.objects.listing import list_objects
from tests.support.accounts.gate_scene import (
    ANN,
    BOB,
    EVE,
    MISSING,
    NO,
    OK,
    S3,
    TEAM,
    SimGate,
    in_scene,
    request,
    rule,
)
from tests.support.objects.world import Body

GET, PUT, DELETE = Action.GetObject, Action.PutObject, Action.DeleteObject
FOLDER = Share(b"d/", True, True, ANN)


async def share(scene: SimGate, *shares: Share) -> None:
    """Give eve these shares in the present `box`, which keeps versions."""
    with as_system():
        box = await scene.elsewhere.buckets.set_versioning("box", ENABLED)

    async def shares_of(sender: Principal, bucket: Bucket, facts: Facts) -> Sequence[Share]:
        return shares if (sender.caller, bucket.id) == (EVE.caller, box.id) else ()

    scene.gate = Gate(scene.objects, scene.peer.replica, shares_of)
    await scene.gate.look("box")


def limited(who: Principal, *allowed: str, **more: Any) -> Principal:
    text = json.dumps({"Statement": {"Effect": "Allow", "Action": allowed, "Resource": "*", **more}})
    return replace(who, limits=(Layer("user", (NamedPolicy("p", text),)),))


async def put(scene: SimGate, key: bytes, **more: Any) -> Head:
    permit = await scene.permit(EVE, PUT, key, **more)
    return await permit.objects.put("box", key, Body(b"x"), size=1, content_type="")


async def listed(scene: SimGate, prefix: bytes, delimiter: bytes = b"") -> list[bytes]:
    """The names and cursors that a listing tells eve."""
    permit = await scene.permit(EVE, Action.ListBucket, prefix=prefix, delimiter=delimiter)
    told: list[bytes] = []
    after: bytes | None = b""
    while after is not None:
        page = await list_objects(
            permit.objects,
            scene.peer.replica,
            "box",
            prefix=prefix,
            delimiter=delimiter,
            after=after,
            limit=1,
        )
        after = page.next
        told += [*(key for key, _ in page.objects), *page.prefixes, *filter(None, [after])]
    return told


@in_scene
async def test_a_share_gives_no_more_than_its_maker_may_do(scene: SimGate) -> None:
    """Goal: PEOPLE-2, for the maker's policies, its grants, and a Deny that names only the maker."""
    for maker in (limited(ANN, "s3:GetObject"), replace(ANN, grants=(Grant("box", "", True, False),))):
        await share(scene, FOLDER._replace(maker=maker))
        assert [await scene.answer(EVE, one, b"d/a") for one in (GET, PUT)] == [OK, NO]
    await scene.govern(rule("Deny", "PutObject", "ann"))
    await share(scene, FOLDER)
    assert [await scene.s3(EVE, one, b"d/a") for one in (GET, PUT)] == [OK, NO]
    await share(scene, FOLDER, FOLDER._replace(key=b"", maker=BOB))
    assert await scene.s3(EVE, PUT, b"d/a") == OK


@in_scene
async def test_a_share_only_adds(scene: SimGate) -> None:
    """Goal: PEOPLE-3. A Deny and the recipient's own limits bind; what the bucket's policy allows stays on the S3 port."""
    await share(scene, FOLDER)
    for sender in (limited(EVE, "s3:GetObject"), replace(EVE, grants=(Grant("box", "d/", True, False),))):
        assert [await scene.answer(sender, one, b"d/a") for one in (GET, PUT)] == [OK, NO]
    await scene.govern(rule("Deny", "PutObject", "rivals"), rule("Allow", "GetObject", "rivals"))
    assert await scene.answer(EVE, PUT, b"d/a") == await scene.s3(EVE, PUT, b"d/a") == NO
    assert (await scene.answer(EVE, GET, b"plain"), await scene.s3(EVE, GET, b"plain")) == (NO, OK)
    assert await scene.answer(BOB, PUT, b"plain") == OK
    assert await scene.answer(EVE, GET, b"d/a", bucket="second") == MISSING


@in_scene
async def test_an_editor_neither_locks_nor_publishes(scene: SimGate) -> None:
    """Goal: PEOPLE-4, for the headers of a put."""
    await share(scene, FOLDER)
    for part, acl, expected in (
        (Action.PutObjectAcl, "private", OK), (Action.PutObjectAcl, "public-read", NO), (Action.PutObjectTagging, "", OK),
        (Action.PutObjectRetention, "", NO), (Action.PutObjectLegalHold, "", NO),
    ):  # fmt: skip
        assert await scene.s3(EVE, PUT, b"d/a", told={ACL_KEY: acl}, also=(part,)) == expected


@in_scene
async def test_only_the_current_version_is_read_by_its_id(scene: SimGate) -> None:
    """Goal: PEOPLE-4. Clients name the version that they have just seen."""
    await share(scene, FOLDER)
    old, new = await put(scene, b"d/a"), await put(scene, b"d/a")
    assert [await scene.s3(EVE, GET, b"d/a", one.version) for one in (old, new)] == [NO, OK]
    assert await scene.s3(EVE, DELETE, b"d/a", new.version) == NO


@in_scene
async def test_an_outdated_record_lets_no_editor_replace_a_null_version(scene: SimGate) -> None:
    """Goal: PEOPLE-4 holds at a peer that has not heard that versioning was suspended."""
    await share(scene, FOLDER._replace(key=b""))
    with as_system():
        await scene.elsewhere.buckets.set_versioning("box", SUSPENDED)
    assert [await request(put(scene, b"red")) for _ in range(2)] == [NO, NO]
    assert await scene.answer(EVE, GET, b"red") == OK
    with as_system():
        assert (await scene.elsewhere.find("box", b"red")).head.tags


@in_scene
async def test_an_outdated_record_opens_no_new_bucket_of_the_name(scene: SimGate) -> None:
    """Goal: PEOPLE-5 holds at a peer that has not heard that the bucket was deleted and created again."""
    with as_system():
        for key in (b"red", b"plain"):
            await scene.elsewhere.delete("box", key)
    await share(scene, FOLDER)
    with acting_for(TEAM):
        await scene.elsewhere.buckets.delete("box")
        await scene.elsewhere.buckets.create("box", 1)
    await scene.put(b"d/a")
    assert await request(listed(scene, b"d/")) == MISSING


@in_scene
async def test_listings_and_cursors_stay_within_a_share(scene: SimGate) -> None:
    """Goal: PEOPLE-5, also if pages run out of time among deleted keys, and for a shared file whose name begins others."""
    await share(scene, FOLDER, Share(b"f", False, False, ANN))
    for key in (b"d", b"d.", b"d/a", b"d/b/c", b"d/gone", b"d0", b"e", b"f", b"f\0", b"f/a", b"fa"):
        await scene.put(key)
    with as_system():
        for key in (b"d/gone", b"d0"):
            await scene.elsewhere.delete("box", key)
    with patch.object(pages, "PAGE_TIMEOUT_S", 0):
        for delimiter in (b"", b"/"):
            told = await listed(scene, b"d/", delimiter)
            assert b"d/a" in told and all(name.startswith(b"d/") for name in told)
            assert set(await listed(scene, b"f", delimiter)) == {b"f"}
    assert [await scene.answer(EVE, GET, key) for key in (b"f", b"fa", b"f/a", b"d")] == [OK, NO, NO, NO]


@in_scene
async def test_what_an_editor_stores_counts_for_the_maker(scene: SimGate) -> None:
    """Goal: PEOPLE-6: for that of the innermost share, unless the bucket's policy admits the sender anyway."""
    await share(scene, FOLDER, FOLDER._replace(key=b"", maker=BOB))
    assert [((await put(scene, key)).more or {})[USER.name] for key in (b"d/a", b"a")] == [b"ann", b"bob"]
    await scene.govern(rule("Allow", "PutObject", "rivals"))
    assert ((await put(scene, b"d/a", by=S3())).more or {})[USER.name] == b"eve"
