"""Summarises the file names in a backup as a few digests, so that a later summary shows what kind of change was made.

A full restore takes such a snapshot of the target. The old cluster may still be running and writing there, so a second
snapshot is compared with the first (`peer.services.backup.takeover`):

- The restored cluster may continue the backup only if nothing has changed.
- If objects were only added, running the restore again catches up. But a second run removes nothing and leaves accounts
  and bucket settings alone. So deletions have a digest of their own, and so do changes to accounts and settings.

The digests cover the names of records, which include a hash of the metadata, so no file is read.

The last serial is cheap to read, but cannot replace a snapshot: an idle cluster adds one daily, and a busy one copies files
for up to a minute before it does.
"""

from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from peer.services.backup.target.claims import read_claimed_us
from peer.services.backup.target.folders import summand_of
from peer.services.backup.target.listings import Lister
from peer.services.backup.target.marks import read_writer
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, LAST_US, Record, Removal
from peer.services.backup.target.pruning import read_pruned_us
from peer.services.backup.target.serials import read_serials
from peer.services.backup.target.store import Store

Text = Annotated[str, Meta(max_length=200)]
Time = Annotated[int, Meta(ge=0, le=2**62)]


# The docstrings of this class are part of the API's documentation. What the fields are for:
#
# since_us   is the time up to which the backup was complete at the first snapshot. Later snapshots keep it.
# pruned_us  says that records which ended before this time may have been deleted, so that their changes no longer show.
# latest     detects any change to the records in force now.
# base       detects lost or backdated files. Ordinary writes are dated after `since_us`, and leave it alone.
# removals, access  detect the changes that a second run of the restore would not apply.
class Snapshot(Struct, frozen=True):
    """A fingerprint of what a backup's target held at some moment. The digests are sums, in hex."""

    serial: Text = ""
    """The name of the writer's last serial; empty if there is none."""
    since_us: Time = 0
    """The time of a claim, which is the file that states that the backup is complete. Whatever is copied after a claim
    is dated after it."""
    pruned_us: Time = 0
    latest: Text = ""
    """The digest of the newest state."""
    base: Text = ""
    """The digest of the state at `since_us`."""
    removals: Text = ""
    """The digest of the versions that were removed since `since_us`, or got another ACL, lock or tag."""
    access: Text = ""
    """The digest of the changes to accounts, links and existing buckets since `since_us`."""


async def read_serial(store: Store) -> tuple[str, int]:
    """Return the name of the last serial, or "" if there is none, and the time up to which the backup is complete."""
    writer = await read_writer(store)
    if writer and (serials := await read_serials(store, writer.cluster)):
        return serials[-1].name(writer.cluster), serials[-1].time_us
    return "", await read_claimed_us(store, until_us=LAST_US)


async def take_snapshot(store: Store, spool: Path | None, earlier: Snapshot | None = None) -> Snapshot:
    """List the entire target. Pass `earlier` to get a result that can be compared with it."""
    serial, complete_us = await read_serial(store)
    since_us = earlier.since_us if earlier else complete_us
    # Each digest is the sum of the hashes of its records, so the order of the listing does not matter.
    latest = base = removals = access = 0
    async for listing in Lister(store, spool).listings_in(store.list("")):  # one listing for each key
        bucket = listing.name.partition("/")[0]  # ACCOUNTS and BUCKETS (the settings) are pseudo-buckets
        async for page in listing.spans():
            for span in page:  # a file, and the span of time in which it is in force
                record = span.file
                if not isinstance(record, Record):
                    continue
                record_hash = summand_of(listing.name, record.digest)  # `record.digest` hashes its metadata
                if span.following is None:
                    latest += record_hash
                if span.covers(since_us):
                    base += record_hash
                has_ended_since = span.until_us > since_us  # `until_us` is 0 while the record is in force
                if has_ended_since and _is_withdrawn(record, span.following):
                    if bucket in (ACCOUNTS, BUCKETS):
                        access += record_hash
                    else:
                        removals += record_hash
                # A second run restores a new bucket, but not a new account. Adding and withdrawing are two changes, so
                # one record may count twice.
                if bucket == ACCOUNTS and record.time_us > since_us:
                    access += record_hash
    digests = (f"{total:x}" for total in (latest, base, removals, access))
    return Snapshot(serial, since_us, await read_pruned_us(store), *digests)


def _is_withdrawn(record: Record, following: Record | Removal | None) -> bool:
    """Whether the file that follows a record deletes its version, or changes that version's metadata, such as its ACL.

    Overwriting an object with a new version does not count, because a second run of the restore copies that.
    """
    if isinstance(following, Record):
        return following.version == record.version and following.digest != record.digest
    return isinstance(following, Removal)
