"""Creates the `Store` for the address of a backup's target: a local folder or an S3 bucket."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from atoll.errors import Invalid
from peer.services.backup.target.store import Address, Credentials, Store

if TYPE_CHECKING:
    from aiohttp.abc import AbstractResolver

    from peer.services.backup.target.s3_requests import Sockets


def open_store(
    address: Address,
    credentials: Credentials | None = None,
    *,
    sockets: Sockets | None = None,
    resolver: Callable[[], AbstractResolver] | None = None,
    spool: Path | None = None,
    clock_us: Callable[[], int] | None = None,
) -> Store:
    """Create a store without touching disk or network. Raises Invalid for malformed credentials.

    `spool` is a directory for temporary files: long listings of a folder, and upload parts of S3 objects over 16 GB,
    which otherwise go to the system's. The other options apply to S3 only. `sockets` creates each socket, and may refuse
    an address (GUARD-1). `clock_us` gives the time for signatures.
    """
    if address.folder:
        from peer.services.backup.target.folder_store import FolderStore

        return FolderStore(address.folder, spool)
    from peer.services.backup.target.s3_requests import BucketClient
    from peer.services.backup.target.s3_store import S3Store

    bucket = BucketClient(address, credentials or Credentials(), sockets, resolver, clock_us)
    return S3Store(bucket, address.prefix, spool)


def open_to_read(
    address: Address,
    credentials: Credentials | None,
    at_us: int | None = None,
    spool: Path | None = None,
    has_later_files: bool = False,
) -> Store:
    """Create the store for a restore or a check. With `at_us`, it is the `PastStore` of an S3 target.

    Some S3 services hide certain file names, so the writer may have escaped them. `EscapingStore` undoes that."""
    from peer.services.backup.target.escaping import EscapingStore

    if at_us is None:
        return EscapingStore(open_store(address, credentials, spool=spool), writes=False)
    if address.folder:
        raise Invalid(
            "a folder keeps no versions of its files; leave out --target-at, or give a snapshot of it as --from"
        )
    from peer.services.backup.target.s3_past import PastStore
    from peer.services.backup.target.s3_requests import BucketClient

    bucket = BucketClient(address, credentials or Credentials(), None, None)
    return EscapingStore(PastStore(bucket, address.prefix, at_us, has_later_files), writes=False)
