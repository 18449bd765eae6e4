"""Goal (BACKUP-1): each entry of a journal leads to its key or to a comparison, and a copy counts only if it is listed."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from peer.objects.heads import Bucket, bucket_names
from peer.replication.ballot import ceiling
from peer.replication.keys import OBJECT, Space
from peer.services.backup.leader.changes import ChangeResolver
from peer.services.backup.leader.events import EVERYTHING, Areas
from peer.services.backup.leader.listing_check import ListingCheck
from peer.services.backup.target.listings import Lister
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.backup.worker import Order
from tests.support.backup.copier_world import CopierWorld

PHOTOS = Bucket(b"12345678", "photos", 0, 1, 1)
OBJECT_ROW = Space(OBJECT, PHOTOS.id, 1, 8).row_key(b"a")
BUCKET_ROW = bucket_names(8).row_key(b"photos")


class Catalog:
    """Of a plain backup, which leaves encrypted buckets out."""

    def __init__(self, *buckets: Bucket) -> None:
        self.present = list(buckets)
        self.changes = ChangeResolver(self)
        asyncio.run(self.changes.list_buckets())

    async def buckets(self) -> AsyncIterator[Bucket]:
        for bucket in self.present:
            yield bucket

    async def left_out(self) -> list[str]:
        return [bucket.name for bucket in self.present if not self.covers(bucket)]

    async def key_of(self, area: str, touched: bytes) -> bytes:
        return touched

    def covers(self, bucket: Bucket) -> bool:
        return not bucket.key_number

    def follow(self, row: bytes) -> tuple[list[Order], Areas | None]:
        changes, missed = asyncio.run(self.changes.resolve([ceiling(1) + row]))
        return [change.order for change in changes], missed


def test_an_object_of_a_new_bucket_may_come_before_the_bucket() -> None:
    (catalog := Catalog()).present.append(PHOTOS)
    assert catalog.follow(OBJECT_ROW) == ([Order("photos", b"a")], None)


def test_a_deleted_bucket_keeps_its_name_and_has_its_links_compared() -> None:
    (catalog := Catalog(PHOTOS)).present.clear()
    assert catalog.follow(BUCKET_ROW) == ([Order(BUCKETS, b"photos")], {ACCOUNTS})
    assert catalog.follow(OBJECT_ROW) == ([Order("photos", b"a")], None)


def test_an_object_of_a_bucket_that_was_never_seen_has_everything_compared() -> None:
    assert Catalog().follow(OBJECT_ROW) == ([], EVERYTHING)


def test_a_bucket_that_becomes_encrypted_is_named_and_left_out() -> None:
    (catalog := Catalog(PHOTOS)).present = [Bucket(PHOTOS.id, "photos", 0, 1, 2, key_number=1)]
    catalog.follow(BUCKET_ROW)
    assert catalog.changes.left_out == ["photos"] and catalog.follow(OBJECT_ROW) == ([], None)


@pytest.mark.parametrize("has_changed", [False, True])
def test_a_key_whose_content_is_not_listed_is_named_unless_it_has_changed_since(has_changed: bool) -> None:
    world, order = CopierWorld(), Order("photos", b"a")
    world.put(b"a", b"data")
    copied = ListingCheck(SimpleNamespace(area=lambda _: world, copier=world.copier), world.now_us + 1)
    asyncio.run(world.sync(b"a"))
    copied.add(order)
    del world.memory.files[asyncio.run(world.folder(b"a")).contents[0].name]
    if has_changed:
        world.put(b"a", b"new")
    unlisted = copied.find_unlisted(
        lambda area: Lister(world.store).listings_in(world.store.list(f"{area}/"))
    )
    assert asyncio.run(unlisted) == ([] if has_changed else [order])
