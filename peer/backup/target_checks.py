"""Tries a target before a backup is added: that it works, and that it is not this cluster's own storage."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from peer.backup.target.marks import TRIAL
from peer.backup.target.store import Address, Store, TargetError
from peer.base.words import names
from peer.errors import Invalid, invalid_argument
from peer.objects.callers import as_system
from peer.objects.store import Objects
from ring.members import Member

_OF_DATA: Final = ("rows", "segments")
"""What every data directory holds."""


async def check_round_trip(store: Store, address: Address, objects: Objects | None) -> bool:
    """Write, list and read a file, and return whether the target keeps versions. The file stays if the target refuses to
    delete it."""
    name, data = f"{TRIAL}{secrets.token_hex(16)}", secrets.token_hex(32).encode()
    await store.put(name, data)
    try:
        if objects and address.bucket and await _is_here(objects, address.bucket, address.prefix + name):
            raise _own(address)
        if not any([entry.name == name async for page in store.list(TRIAL) for entry in page]):
            raise TargetError(f"{address} does not list a file that was just written to it", "missing")
        if await store.read(name, 2 * len(data)) != data:
            raise TargetError(f"{address} returns other bytes than were written to it", "damaged")
        return await store.has_versions(name)
    finally:
        with suppress(TargetError):
            await store.delete(name)


async def _is_here(objects: Objects, bucket: str, key: str) -> bool:
    """This finds the cluster behind any proxy or other name."""
    try:
        with as_system():
            await objects.find(bucket, key.encode(), inline=False)
    except Invalid:
        return False
    return True


def refuse_own_port(address: Address, members: Iterable[Member]) -> None:
    parts = urlsplit(address.endpoint)
    if any(
        parts.hostname == one.host.lower() and parts.port in (one.s3_port, one.api_port) for one in members
    ):
        raise _own(address)


def _own(address: Address) -> Invalid:
    return invalid_argument(
        f"{address.endpoint} is this cluster itself, so the backup would be lost with it; choose another store"
    )


async def require_usable_folder(folder: str, machine: str, machines: Sequence[str]) -> None:
    """Raise unless the folder exists on this machine, outside of all data directories."""
    try:
        why = await asyncio.to_thread(_unfit, Path(folder))
    except OSError as error:
        why = f"cannot be looked at ({error.strerror})"
    if why:
        others = [one for one in machines if one != machine]
        hint = (
            f". If it is on {names(others).replace(' and ', ' or ')}, write it as {others[0]}:{folder}"
            if others
            else ""
        )
        raise invalid_argument(f"{folder} on the machine {machine} {why}{hint}")


def _unfit(folder: Path) -> str:
    real = folder.resolve()
    for above in (real, *real.parents):
        if all((above / name).is_dir() for name in _OF_DATA):
            return f"lies in the data directory {above}, and would be lost with it; choose another disk"
    if not real.exists():
        return "does not exist; mount its disk, or create it"
    return "" if real.is_dir() else "is not a folder"
