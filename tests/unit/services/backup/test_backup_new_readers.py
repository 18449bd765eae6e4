"""Whom a peer calls a new reader of a restore, and which buckets it refuses (CATALOG-3)."""

import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from atoll.errors import AtollError, Conflict
from peer.base.times import DAY_US
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.records import ROOT_USER, UNNARROWED, Link, Moving, Recipient
from peer.identity.accounts.users import NewUser
from peer.objects.callers import acting_for
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.bucketsettings import table
from peer.services.bucketsettings.policies import BucketPolicy
from tests.support.backup.catalog_world import OLD, CatalogPeer, States, in_cluster, statement

PUBLIC = BucketPolicy(json.dumps({"Statement": [statement("Allow", "*", "s3:GetObject")]}))
PUBLIC_POLICY = (table.POLICY, PUBLIC)
RESTRICTED = (table.BLOCK, table.PublicAccessBlock(restrict_public_buckets=True))
WITH_ACLS, WITHOUT_ACLS = (table.OWNERSHIP, "ObjectWriter"), (table.OWNERSHIP, "BucketOwnerEnforced")


def with_photos(scenario: Callable[[CatalogPeer], Awaitable[None]]) -> None:
    async def run(it: CatalogPeer) -> None:
        await it.objects.keys.set_policy(False)
        await it.buckets.create("photos", 1)
        await scenario(it)

    in_cluster(OLD, run)


async def new_readers(it: CatalogPeer, saved: States, **note: str) -> list[str]:
    links = {key: state for key, state in saved[ACCOUNTS].items() if key.startswith("4/")}
    (outcome,) = await it.step("readers", {"photos": saved[BUCKETS]["photos"], **links}, dry=True, **note)
    return [reader.who for reader in outcome.readers if reader.is_new]


async def link_to(it: CatalogPeer, folder: bytes, **options: Any) -> Link:
    target = LinkTarget(await it.buckets.find("photos"), folder, True)
    return await it.accounts.links.create(ROOT_USER, target, **options)


def serve_links(it: CatalogPeer, monkeypatch: pytest.MonkeyPatch, *links: Link) -> None:
    async def into(*_: object) -> list[Link]:
        return list(links)

    monkeypatch.setattr(it.accounts.links, "into", into)


@pytest.mark.parametrize(
    ("then", "now", "expected"),
    [
        ([PUBLIC_POLICY], [], []),
        ([], [PUBLIC_POLICY], ["the public"]),
        ([PUBLIC_POLICY, RESTRICTED], [(table.BLOCK, None)], ["the public"]),
        ([WITH_ACLS], [(table.ACL, "public-read")], ["the public (the names)"]),
        ([WITHOUT_ACLS], [WITH_ACLS], ["the public, if objects have ACLs, which the bucket ignored then"]),
    ],
    ids=["unchanged", "policy", "unblocked", "bucket ACL", "object ACLs"],
)
def test_whoever_a_setting_has_let_in_since_is_new(
    then: list[Any], now: list[Any], expected: list[str]
) -> None:
    async def scenario(it: CatalogPeer) -> None:
        for setting in then:
            await it.set("photos", *setting)
        saved = await it.states()
        for setting in now:
            await it.set("photos", *setting)
        assert await new_readers(it, saved) == expected

    with_photos(scenario)


@pytest.mark.parametrize("recreated", [False, True])
def test_whoever_has_lost_the_source_since_is_new_unless_that_is_another_bucket(recreated: bool) -> None:
    async def scenario(it: CatalogPeer) -> None:
        await it.set("photos", *PUBLIC_POLICY)
        saved = await it.states()
        await it.set("photos", table.POLICY, None)
        if recreated:
            await it.buckets.delete("photos")
            await it.buckets.create("photos", 1)
        await it.buckets.create("open", 1)
        await it.set("open", table.POLICY, BucketPolicy(PUBLIC.policy.replace("photos", "open")))
        assert await new_readers(it, saved, into="open") == ([] if recreated else ["the public"])

    with_photos(scenario)


@pytest.mark.parametrize("change", ["none", "prolonged", "no password", "renamed"])
def test_a_link_that_opens_more_than_it_did_is_new(change: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(it: CatalogPeer) -> None:
        link = await link_to(it, b"a/", until_us=it.replica.env.wall_us() + DAY_US, password="sesame, open")
        saved = await it.states()
        changes = {"prolonged": {"until_us": 0}, "no password": {"password": ""}, "renamed": {"key": b"b/"}}
        serve_links(it, monkeypatch, link._replace(**changes.get(change, {})))
        assert len(await new_readers(it, saved)) == (change != "none")

    with_photos(scenario)


def test_a_link_to_a_part_of_the_source_is_new_if_it_gets_all_of_it() -> None:
    async def scenario(it: CatalogPeer) -> None:
        await link_to(it, b"a/shared/")
        readers = await new_readers(it, await it.states(), source="a/", into="photos", prefix="a/shared/old/")
        assert readers == ["whoever has the link to photos/a/shared/"]

    with_photos(scenario)


def test_a_link_counts_where_it_is_moving_to_and_if_restored_files_revive_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(it: CatalogPeer) -> None:
        saved, now_us = await it.states(), it.replica.env.wall_us()
        link = await link_to(it, b"a/")
        serve_links(it, monkeypatch, link.noting(Moving(now_us, b"a/1", "photos", link.bucket_id, b"b/")))
        assert len(await new_readers(it, saved, source="b/", prefix="b/")) == 1
        serve_links(it, monkeypatch, link.noting(Moving(now_us, b"a/1")).ended(now_us))
        assert len(await new_readers(it, saved, source="a/", prefix="a/")) == 1

    with_photos(scenario)


def test_a_share_that_is_only_moving_to_the_source_does_not_excuse_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(it: CatalogPeer) -> None:
        ben = await it.accounts.users.create(NewUser("ben"))
        photos = await it.buckets.find("photos")
        moving, other = [
            await it.accounts.shares.create(
                ROOT_USER, LinkTarget(photos, key, True), Recipient(ben.id), False, 0, UNNARROWED
            )
            for key in (b"elsewhere/", b"copy/")
        ]
        saved = await it.states()
        serve_links(
            it, monkeypatch, moving.noting(Moving(1, b"elsewhere/1", "photos", photos.id, b"a/")), other
        )
        assert len(await new_readers(it, saved, source="a/", into="photos", prefix="copy/")) == 1

    with_photos(scenario)


def test_without_a_record_only_a_bucket_of_the_operators_fits_unnamed() -> None:
    async def scenario(it: CatalogPeer) -> None:
        with acting_for((await it.accounts.tenants.create("team")).id):
            await it.buckets.create("theirs", 1)
        await it.step("readers", {"photos": {}}, dry=True)
        await it.step("readers", {"theirs": {}}, dry=True, tenant="team")
        with pytest.raises(Conflict, match="--tenant team"):
            await it.step("readers", {"theirs": {}}, dry=True)

    with_photos(scenario)


def test_a_bucket_that_was_created_anew_is_not_finished_in_place_of_the_checked_one() -> None:
    async def scenario(it: CatalogPeer) -> None:
        saved = (await it.states())[BUCKETS]
        (checked,) = await it.step("bucket", saved, into="copy")
        await it.buckets.delete("copy")
        await it.step("bucket", saved, into="copy")
        with pytest.raises(AtollError, match="during the restore"):
            await it.step("bucket-done", saved, into="copy", destination=checked.destination)

    with_photos(scenario)


def test_another_tenants_bucket_is_refused_before_its_readers_are_named() -> None:
    async def scenario(it: CatalogPeer) -> None:
        with acting_for((await it.accounts.tenants.create("team")).id):
            await it.buckets.create("theirs", 1)
        with pytest.raises(Conflict, match="--tenant team"):
            await new_readers(it, await it.states(), into="theirs")

    with_photos(scenario)


def test_a_state_that_was_saved_during_a_restore_opens_no_bucket() -> None:
    """Goal (CATALOG-2): it lacks objects and settings."""

    async def scenario(it: CatalogPeer) -> None:
        await it.step("bucket", (await it.states())[BUCKETS], into="half", close=True)
        half = {"half": (await it.states())[BUCKETS]["half"]}
        await it.step("bucket", half, into="copy", close=True)
        (done,) = await it.step("bucket-done", half, into="copy")
        assert done.outcome == "left" and (await it.buckets.find("copy")).is_closed

    with_photos(scenario)
