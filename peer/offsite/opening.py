"""Gives the store for an address."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from peer.offsite.store import Address, Credentials, Store

if TYPE_CHECKING:
    from aiohttp.abc import AbstractResolver

    from peer.offsite.s3_requests import Sockets


def open_store(
    address: Address,
    credentials: Credentials | None = None,
    *,
    sockets: Sockets | None = None,
    resolver: Callable[[], AbstractResolver] | None = None,
    spool: Path | None = None,
) -> Store:
    """It touches neither disk nor network. Raises Invalid for credentials that cannot be right.

    `sockets` guards each connection (GUARD-1). `spool`: where a part of an object of more than 150 GB waits, in a file
    without a name; by default the folder for temporary files.
    """
    if address.folder:
        from peer.offsite.folder_store import FolderStore

        return FolderStore(address.folder)
    from peer.offsite.s3_requests import Bucket
    from peer.offsite.s3_store import S3Store

    return S3Store(Bucket(address, credentials or Credentials(), sockets, resolver), address.prefix, spool)
