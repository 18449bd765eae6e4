"""Works around S3 stores that accept certain file names of a backup but leave them out of listings.

SeaweedFS does that with folders named `.uploads` or `*.versions`. At such a target, the dot is stored as `%2E`.

ESCAPE-1  Names are escaped only at a target that was seen to hide one, and the file ESCAPE_MARK is written before the
    first escaped name. Every other target keeps the names that all versions of Atoll can read.
ESCAPE-2  Atoll 0.12 skips escaped names, so it must not trust a claim (the file that states that the backup is complete)
    at a marked target. A claim's `buckets` are therefore moved to `covered`, and replaced by a request to upgrade. A
    restore by 0.12 then sees no bucket as covered: it restores what it finds, warns, and exits with 7.
"""

import asyncio
import builtins
import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import suppress
from typing import Final

import msgspec

from peer.services.backup.target.claims import CLAIMS
from peer.services.backup.target.control import ROOT, TRIAL
from peer.services.backup.target.records import close_stream
from peer.services.backup.target.store import Entry, Retry, Store, TargetError, certificate_expiry_s

ESCAPE_MARK: Final = f"{ROOT}names/escaped"
_UPGRADE_NOTICE: Final = (
    "that a newer Atoll reads: upgrade, as this one misses folders named .uploads or *.versions"
)
_HIDDEN: Final = re.compile(r"(?<![^/])\.(?=uploads/)|\.(?=versions/)")
_ESCAPED: Final = re.compile(r"(?<![^/])%2E(?=uploads/)|%2E(?=versions/)")


class EscapingStore:
    """Wraps a `Store`, and hides the escapes from its callers.

    It checks whether the target needs escapes only when it meets an affected name, or writes a claim.
    """

    def __init__(self, store: Store, *, writes: bool) -> None:
        """With `writes`, it may test whether the target hides names, and mark it."""
        self._store = store
        self._writes = writes
        self._escapes: bool | None = None
        """None until it is known."""
        self._decision_lock = asyncio.Lock()

    @property
    def expires_s(self) -> int:
        return certificate_expiry_s(self._store)

    async def put(self, name: str, data: bytes) -> None:
        if name.startswith(CLAIMS) and await self._renew_mark():
            claim, padding = msgspec.json.decode(data), data[len(data.rstrip()) :]
            claim = claim | {"buckets": [_UPGRADE_NOTICE], "covered": claim["buckets"]}  # ESCAPE-2
            data = msgspec.json.encode(claim) + padding
        await self._store.put(await self._to_stored(name), data)

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        await self._store.put_stream(await self._to_stored(name), blocks, size_hint)

    async def duplicate(self, source: str, name: str, size: int) -> None:
        await self._store.duplicate(await self._to_stored(source), await self._to_stored(name), size)

    async def get(self, name: str) -> AsyncGenerator[bytes]:
        blocks = self._store.get(await self._to_stored(name))
        try:
            async for block in blocks:
                yield block
        finally:
            await close_stream(blocks)

    async def read(self, name: str, max_bytes: int) -> bytes:
        data = await self._store.read(await self._to_stored(name), max_bytes)
        if name.startswith(CLAIMS):
            # Undo ESCAPE-2. A claim that lacks `covered` or is damaged is returned unchanged.
            with suppress(ValueError, KeyError, TypeError):
                claim = msgspec.json.decode(data)
                return msgspec.json.encode(claim | {"buckets": claim["covered"]})
        return data

    async def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        async for page in self._store.list(await self._to_stored(prefix), retry):
            if any("uploads/" in entry.name or "versions/" in entry.name for entry in page):
                page = [
                    entry._replace(name=name)
                    for entry in page
                    if (name := await self._from_stored(entry.name))
                ]
            yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        stored = await self._store.folders(await self._to_stored(prefix))
        return sorted([name for folder in stored if (name := await self._from_stored(folder))])

    async def delete(self, name: str) -> None:
        await self._store.delete(await self._to_stored(name))

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        return await self._store.abort_uploads(lambda name: is_dead(_ESCAPED.sub(".", name)))

    async def has_versions(self, name: str) -> bool:
        return await self._store.has_versions(await self._to_stored(name))

    async def now_us(self) -> int:
        return await self._store.now_us()

    async def probe(self) -> None:
        await self._store.probe()

    async def close(self) -> None:
        await self._store.close()

    async def _to_stored(self, name: str) -> str:
        return _HIDDEN.sub("%2E", name) if _HIDDEN.search(name) and await self._needs_escapes() else name

    async def _from_stored(self, name: str) -> str:
        """Return the name for the caller. At a marked target, return "" for a name that lacks its escapes: it was
        written before the mark, or by an older peer."""
        if _HIDDEN.search(name):
            return "" if await self._needs_escapes() else name
        if _ESCAPED.search(name):
            self._escapes = True  # even if the mark is lost
        return _ESCAPED.sub(".", name)

    async def _needs_escapes(self) -> bool:
        """Whether this target needs escapes. The first call finds out (ESCAPE-1)."""
        async with self._decision_lock:
            if self._escapes is None:
                escapes = await self._is_marked()
                if not escapes and self._writes and (escapes := await self._hides_names()):
                    await self._store.put(ESCAPE_MARK, b"")
                self._escapes = self._escapes or escapes
        return self._escapes

    async def _renew_mark(self) -> bool:
        """Return whether the target is marked now. Another peer may have marked it; a lost mark is written again."""
        if await self._is_marked():
            self._escapes = True
        elif self._escapes:
            await self._store.put(ESCAPE_MARK, b"")
        return bool(self._escapes)

    async def _is_marked(self) -> bool:
        try:
            await self._store.read(ESCAPE_MARK, 1 << 10)
        except TargetError as error:
            if error.cause != "missing":
                raise
            return False
        return True

    async def _hides_names(self) -> bool:
        """Write a test file below both kinds of folder, and return whether the listing omits it."""
        folder = f"{TRIAL}{secrets.token_hex(16)}/"
        await self._store.put(name := f"{folder}a/.uploads/a.versions/a@/a", b"")
        try:
            return not [entry async for page in self._store.list(folder) for entry in page]
        finally:
            with suppress(TargetError):
                await self._store.delete(name)
