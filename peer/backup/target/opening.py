"""Gives the store for an address."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from peer.backup.target.store import Address, Credentials, Store
from peer.errors import Invalid

if TYPE_CHECKING:
    from aiohttp.abc import AbstractResolver

    from peer.backup.target.s3_requests import Sockets


def open_store(
    address: Address,
    credentials: Credentials | None = None,
    *,
    sockets: Sockets | None = None,
    resolver: Callable[[], AbstractResolver] | None = None,
    spool: Path | None = None,
    clock_us: Callable[[], int] | None = None,
) -> Store:
    """It touches neither disk nor network. Raises Invalid for credentials that cannot be right.

    `sockets` guards each connection (GUARD-1). `spool`: where a part of an object of more than 150 GB waits, in a file
    without a name; by default the folder for temporary files. `clock_us`: the time for signatures.
    """
    if address.folder:
        from peer.backup.target.folder_store import FolderStore

        return FolderStore(address.folder)
    from peer.backup.target.s3_requests import BucketClient
    from peer.backup.target.s3_store import S3Store

    bucket = BucketClient(address, credentials or Credentials(), sockets, resolver, clock_us)
    return S3Store(bucket, address.prefix, spool)


def open_to_read(address: Address, credentials: Credentials | None, at_us: int | None = None) -> Store:
    """The store for a restore or a check; with `at_us`, as it was then by the target's own clock."""
    from peer.backup.target.escaping import EscapingStore

    if at_us is None:
        return EscapingStore(open_store(address, credentials), writes=False)
    if address.folder:
        raise Invalid(
            "a folder keeps no versions of its files; leave out --target-at, or give a snapshot of it as --from"
        )
    from peer.backup.target.s3_past import PastStore
    from peer.backup.target.s3_requests import BucketClient

    past = PastStore(BucketClient(address, credentials or Credentials(), None, None), address.prefix, at_us)
    return EscapingStore(past, writes=False)
