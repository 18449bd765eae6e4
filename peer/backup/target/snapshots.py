"""Summarises the file names in a backup as a few digests, to detect later whether and how the backup has changed.

A full restore takes a snapshot. Before the restored cluster takes the backup over, a second snapshot shows whether the
old cluster has written to it since (`peer.backup.takeover`). The serial, the numbered file that a cluster writes
whenever it declares the backup complete (a claim), is not enough for that: an idle cluster writes a new serial daily,
and a busy one copies files for up to a minute before it does.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from peer.backup.target.folders import summand_of
from peer.backup.target.listings import Lister, Span
from peer.backup.target.marks import read_claimed_us, read_pruned_us, read_writer
from peer.backup.target.names import ACCOUNTS, BUCKETS, LAST_US, Record, Removal
from peer.backup.target.serials import read_serials
from peer.backup.target.store import Store

Text = Annotated[str, Meta(max_length=200)]
Time = Annotated[int, Meta(ge=0, le=2**62)]


class Snapshot(Struct, frozen=True):
    """What a target held at some moment. The digests are sums, in hex."""

    serial: Text = ""
    """The name of the writer's last serial; empty if there is none."""
    since_us: Time = 0
    """The time of a claim. Whatever is copied after a claim is dated after it."""
    pruned_us: Time = 0
    latest: Text = ""
    """The digest of the newest state."""
    base: Text = ""
    """The digest of the state at `since_us`."""
    removals: Text = ""
    """The digest of the versions that were removed since then, or got another ACL, lock or tag."""
    access: Text = ""
    """The digest of the changes to accounts, links and existing buckets since then."""


async def read_serial(store: Store) -> tuple[str, int]:
    """Return the name of the writing cluster's last serial, which includes the cluster's id, and the time of its claim."""
    writer = await read_writer(store)
    if writer and (serials := await read_serials(store, writer.cluster)):
        return serials[-1].name(writer.cluster), serials[-1].time_us
    return "", await read_claimed_us(store, LAST_US)


async def take_snapshot(store: Store, spool: Path | None, earlier: Snapshot | None = None) -> Snapshot:
    """List the entire target. Pass `earlier` to get a result that can be compared with it.

    `spool` is a directory for listings that are too long for memory.
    """
    serial, claimed_us = await read_serial(store)
    since_us = earlier.since_us if earlier else claimed_us
    latest = base = removals = access = 0
    async for listing in Lister(store, spool).listings_in(store.list("")):
        area = listing.name.partition("/")[0]
        async for page in listing.spans():
            for span in page:
                if not isinstance(record := span.file, Record):
                    continue
                # Each digest is the sum of the hashes of the records that it covers, so the listing's order does not
                # matter.
                summand = summand_of(listing.name, record.digest)
                latest += summand * span.covers(None)
                base += summand * span.covers(since_us)
                is_withdrawn = span.until_us > since_us and _is_withdrawn(record, span)
                if area in (ACCOUNTS, BUCKETS):
                    access += summand * (is_withdrawn + (area == ACCOUNTS and record.time_us > since_us))
                else:
                    removals += summand * is_withdrawn
    digests = (f"{total:x}" for total in (latest, base, removals, access))
    return Snapshot(serial, since_us, await read_pruned_us(store), *digests)


def _is_withdrawn(record: Record, span: Span) -> bool:
    """Whether the version was removed or its metadata changed. A repeated restore cannot apply such a change."""
    following = span.following
    if isinstance(following, Record):
        return following.version == record.version and following.digest != record.digest
    return isinstance(following, Removal)
