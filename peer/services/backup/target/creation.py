"""Creates a backup in an empty place, or makes this cluster the writer of an existing one."""

import asyncio
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Final

import msgspec

from atoll.errors import Conflict
from peer.base.times import iso_time
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.control import MAX_MARK_BYTES, ROOT, TRIAL, try_delete
from peer.services.backup.target.hidden_names import LONG_FOLDER_BYTES, SHORT_FOLDER_BYTES
from peer.services.backup.target.marks import (
    MARKER,
    SALTS,
    WRITERS,
    Marker,
    Marks,
    SaltJson,
    list_salts,
    read_keeps,
    read_marker,
    read_writer,
    salt_checksum,
    write_keep_if_changed,
)
from peer.services.backup.target.names import parse_name
from peer.services.backup.target.records import FORMAT, HIDDEN_FORMAT
from peer.services.backup.target.store import Address, Store, TargetError

_ALLOWED_IN_EMPTY_TARGET: Final = (ROOT, "lost+found/")


async def require_empty(store: Store) -> None:
    """Raise unless the place for a new backup is empty. Leftovers of an interrupted `create_backup` are allowed."""
    async for page in store.list(""):
        for entry in page:
            if entry.name.startswith(_ALLOWED_IN_EMPTY_TARGET):
                continue
            parent, is_backup, _ = entry.name.partition(f"/{ROOT}")
            if is_backup:
                contents = f"another backup, in {parent!r}"
            elif parse_name(entry.name):
                contents = f"files of a backup that has lost its {MARKER}"
            else:
                contents = f"other files, such as {entry.name!r}"
            raise Conflict(
                f"the target holds {contents}; a new backup needs a place of its own, so add a new folder to the address",
                code="TargetNotEmpty",
                status=409,
            )


async def require_not_nested(address: Address, open_store: Callable[[Address], Store]) -> None:
    """Raise if the address is inside another backup, where the files of the two could be confused (BACKUP-2).

    Parent locations that the credentials may not read are skipped.
    """
    if address.folder:
        paths = {address.folder, await asyncio.to_thread(os.path.realpath, address.folder)}
        parents = {Address(folder=str(parent)) for path in paths for parent in PurePosixPath(path).parents}
    else:
        parts = address.prefix.split("/")[:-1]
        parents = {
            replace(address, prefix="".join(f"{part}/" for part in parts[:depth]))
            for depth in range(len(parts))
        }
    for place in sorted(parents, key=str):
        store = open_store(place)
        try:
            await store.read(MARKER, MAX_MARK_BYTES)
        except TargetError as error:
            if error.cause in ("missing", "no-bucket", "forbidden"):
                continue
            raise
        finally:
            await store.close()
        raise Conflict(
            f"{address} lies inside the backup at {place}; choose a place beside it",
            code="TargetNotEmpty",
            status=409,
        )


async def longest_folder(store: Store) -> int:
    """Try how long the folders of hidden names may be at this target. Long ones fit more keys without being shortened."""
    name = f"{TRIAL}{'/'.join(['n' * 200] * 3)}"  # longer than LONG_FOLDER_BYTES and any file's name together
    try:
        await store.put(name, b"")
        is_listed = any([entry.name == name async for page in store.list(TRIAL) for entry in page])
        await try_delete(store, name)
    except TargetError:  # stores refuse in many ways, and short folders work everywhere
        return SHORT_FOLDER_BYTES
    return LONG_FOLDER_BYTES if is_listed else SHORT_FOLDER_BYTES


async def create_backup(
    store: Store,
    cipher: Cipher,
    *,
    backup_id: str,
    salt: bytes,
    cluster: str,
    generation: int,
    keep_s: int,
    folder_bytes: int = 0,
) -> Marks:
    """Create a backup in an empty place. The marker is written last, so a failed call can be repeated.

    With `folder_bytes`, from `longest_folder`, the backup hides the names of objects."""
    if await read_marker(store) is not None:
        raise Conflict("the target holds a backup already", code="TargetNotEmpty", status=409)
    await require_empty(store)
    await _become_writer(store, cipher, salt, cluster, generation)
    await write_keep_if_changed(store, await read_keeps(store), keep_s)
    if await read_marker(store) is None:  # another cluster may have been faster
        marker = Marker(FORMAT, backup_id, cipher.fingerprint, iso_time(await store.now_us()))
        if folder_bytes:
            marker = msgspec.structs.replace(
                marker, format=HIDDEN_FORMAT, folder_bytes=folder_bytes, salt_check=salt_checksum(salt)
            )
        await store.put(MARKER, msgspec.json.encode(marker) + b"\n")
    marks = await Marks.read(store)
    marks.require_writer(backup_id, cluster, generation)
    return marks


async def take_over(store: Store, cipher: Cipher, *, salt: bytes, cluster: str, generation: int) -> Marks:
    """Make this cluster and generation the writer. The caller must have checked that this is allowed (BACKUP-3).

    If the salt changes, the backup will later rewrite the metadata of all versions, but none of their contents.
    """
    marks = await Marks.read(store)
    marks.require_cipher(cipher)
    await _become_writer(store, cipher, salt, cluster, generation)
    marks = await Marks.read(store)
    marks.require_writer(marks.marker.id, cluster, generation)
    return marks


async def _become_writer(store: Store, cipher: Cipher, salt: bytes, cluster: str, generation: int) -> None:
    salts = await list_salts(store)
    if not salts or f"_{salt_checksum(salt)}." not in salts[-1]:
        number = int(salts[-1].removeprefix(SALTS)[:8]) + 1 if salts else 1
        data = cipher.seal(msgspec.json.encode(SaltJson(FORMAT, salt.hex())) + b"\n")
        await store.put(f"{SALTS}{number:08d}_{salt_checksum(salt)}.json{cipher.suffix}", data)
    writer = await read_writer(store)
    if writer is None or (writer.cluster, writer.generation) != (cluster, generation):
        number = writer.number + 1 if writer else 1
        await store.put(f"{WRITERS}{number:08d}_{cluster}_{generation}", b"")
