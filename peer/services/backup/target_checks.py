"""Tests a target before a backup is added: it must work, and it must not be this cluster's own storage."""

import asyncio
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from atoll.errors import Invalid, invalid_argument
from peer.base.words import names
from peer.objects.callers import as_system
from peer.objects.store import Objects
from peer.services.backup.target.control import TRIAL
from peer.services.backup.target.store import Address, Store, TargetError
from ring.members import Member

_DATA_SUBDIRECTORIES: Final = ("rows", "segments")
"""A directory that has both of these is a peer's data directory."""


async def check_round_trip(store: Store, address: Address, objects: Objects | None) -> bool:
    """Write, list, read and delete a test file. Return whether the target keeps versions of its files.

    With `objects`, also refuse the target if the file appears in this cluster. That detects the cluster behind any proxy
    or alias. The deletion may fail, because a write-once target is fine for a backup."""
    name, data = f"{TRIAL}{secrets.token_hex(16)}", secrets.token_hex(32).encode()
    await store.put(name, data)
    try:
        if (
            objects
            and address.bucket
            and await _is_in_cluster(objects, address.bucket, address.prefix + name)
        ):
            raise _own_cluster_error(address)
        if not any([entry.name == name async for page in store.list(TRIAL) for entry in page]):
            raise TargetError(f"{address} does not list a file that was just written to it", "missing")
        if await store.read(name, 2 * len(data)) != data:
            raise TargetError(f"{address} returns other bytes than were written to it", "damaged")
        return await store.has_versions(name)
    finally:
        with suppress(TargetError):
            await store.delete(name)


async def _is_in_cluster(objects: Objects, bucket: str, key: str) -> bool:
    try:
        with as_system():
            await objects.find(bucket, key.encode(), inline=False)
    except Invalid:  # this includes a missing bucket or key
        return False
    return True


def refuse_own_port(address: Address, members: Iterable[Member]) -> None:
    url = urlsplit(address.endpoint)
    if any(
        url.hostname == member.host.lower() and url.port in (member.s3_port, member.api_port)
        for member in members
    ):
        raise _own_cluster_error(address)


def _own_cluster_error(address: Address) -> Invalid:
    return invalid_argument(
        f"{address.endpoint} is this cluster itself, so the backup would be lost with it; choose another store"
    )


async def require_usable_folder(folder: str, machine: str, machines: Sequence[str]) -> None:
    """Raise unless the folder exists on this machine, outside of all data directories."""
    try:
        problem = await asyncio.to_thread(_folder_problem, Path(folder))
    except OSError as error:
        problem = f"cannot be looked at ({error.strerror})"
    if problem:
        others = [name for name in machines if name != machine]
        hint = (
            f". If it is on {names(others).replace(' and ', ' or ')}, write it as {others[0]}:{folder}"
            if others
            else ""
        )
        raise invalid_argument(f"{folder} on the machine {machine} {problem}{hint}")


def _folder_problem(folder: Path) -> str:
    resolved = folder.resolve()
    for ancestor in (resolved, *resolved.parents):
        if all((ancestor / name).is_dir() for name in _DATA_SUBDIRECTORIES):
            return f"lies in the data directory {ancestor}, and would be lost with it; choose another disk"
    if not resolved.exists():
        return "does not exist; mount its disk, or create it"
    return "" if resolved.is_dir() else "is not a folder"
