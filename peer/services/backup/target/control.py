"""Lists, decodes and deletes the control files in `.atoll/` at a target. `marks` describes them."""

import re
from collections.abc import AsyncIterator
from typing import Final

import msgspec

from peer.services.backup.target.names import TIME_PATTERN, time_from_name
from peer.services.backup.target.records import check_format
from peer.services.backup.target.store import Entry, Store, TargetError

ROOT: Final = ".atoll/"
TRIAL: Final = f"{ROOT}trial/"
"""A scratch folder for test writes. Files that are left in it have no meaning."""
MAX_MARK_BYTES: Final = 1 << 20


async def try_writing(store: Store) -> None:
    """Raise unless the target accepts a test file."""
    name = f"{TRIAL}again"  # always the same name, so that a target that refuses deletes collects no files
    await store.put(name, bytes(1 << 16))
    await try_delete(store, name)


async def list_matching(
    store: Store, prefix: str, pattern: str
) -> AsyncIterator[tuple[re.Match[str], Entry]]:
    async for page in store.list(prefix):
        for entry in page:
            if match := re.fullmatch(pattern, entry.name[len(prefix) :], re.ASCII):
                yield match, entry


async def list_timed(
    store: Store, prefix: str, suffix: str = ""
) -> AsyncIterator[tuple[int, re.Match[str], Entry]]:
    """Yield the marks in a folder whose names consist of a time and the pattern `suffix`."""
    async for match, entry in list_matching(store, prefix, f"({TIME_PATTERN}){suffix}"):
        if (time_us := time_from_name(match[1])) is not None:
            yield time_us, match, entry


async def try_delete(store: Store, name: str) -> bool:
    """Return False if the target refuses. The cause "other" counts too, as stores report a locked object in many ways."""
    try:
        await store.delete(name)
    except TargetError as error:
        if error.cause in ("forbidden", "other"):
            return False
        raise
    return True


async def delete_all(store: Store, names: list[str]) -> None:
    """Delete files in order, and stop at the first that the target refuses to delete."""
    for name in names:
        if not await try_delete(store, name):
            return


def decode_mark[T](data: bytes, struct_type: type[T], subject: str) -> T:
    try:
        check_format(data, "the backup at the target")
        return msgspec.json.decode(data, type=struct_type)
    except (msgspec.DecodeError, ValueError) as error:
        raise TargetError(f"{subject} is damaged at the target: {error}", "damaged") from None
