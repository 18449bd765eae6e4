"""Escapes the names that a target stores but never lists. SeaweedFS does that with folders `.uploads` and `*.versions`.

ESCAPE-1  Names are escaped only at a target that was seen to hide one, and MARK says so before the first is written. Every
    other target keeps the names that all versions of Atoll read.
ESCAPE-2  Atoll 0.12 passes over escaped names. So the claims of a marked target tell it that no bucket is covered: its
    restore brings back what it finds, warns, and exits with 7.
"""

from __future__ import annotations

import asyncio
import builtins
import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import suppress
from typing import Final

import msgspec

from peer.backup.target.marks import CLAIMS, ROOT, TRIAL
from peer.backup.target.records import close_stream
from peer.backup.target.store import Entry, Store, TargetError, certificate_expiry_s

ESCAPE_MARK: Final = f"{ROOT}names/escaped"
_FOR_OLDER: Final = (
    "that a newer Atoll reads: upgrade, as this one misses folders named .uploads or *.versions"
)
_HIDDEN: Final = re.compile(r"(?<![^/])\.(?=uploads/)|\.(?=versions/)")
_ESCAPED: Final = re.compile(r"(?<![^/])%2E(?=uploads/)|%2E(?=versions/)")


class EscapingStore:
    """A `Store` whose callers see no escapes. It asks the target about them only for such a name, and for a claim."""

    def __init__(self, store: Store, *, writes: bool) -> None:
        """`writes`: it may try whether the target hides names, and mark it."""
        self._store = store
        self._writes = writes
        self._escapes: bool | None = None
        self._deciding = asyncio.Lock()

    @property
    def expires_s(self) -> int:
        return certificate_expiry_s(self._store)

    async def put(self, name: str, data: bytes) -> None:
        if name.startswith(CLAIMS) and await self._renew_mark():
            claim, padding = msgspec.json.decode(data), data[len(data.rstrip()) :]
            data = (
                msgspec.json.encode(claim | {"buckets": [_FOR_OLDER], "covered": claim["buckets"]}) + padding
            )
        await self._store.put(await self._stored(name), data)

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        await self._store.put_stream(await self._stored(name), blocks, size_hint)

    async def duplicate(self, source: str, name: str, size: int) -> None:
        await self._store.duplicate(await self._stored(source), await self._stored(name), size)

    async def get(self, name: str) -> AsyncGenerator[bytes, None]:
        blocks = self._store.get(await self._stored(name))
        try:
            async for block in blocks:
                yield block
        finally:
            await close_stream(blocks)

    async def read(self, name: str, max_bytes: int) -> bytes:
        data = await self._store.read(await self._stored(name), max_bytes)
        if name.startswith(CLAIMS):
            with suppress(ValueError, KeyError, TypeError):  # the caller finds what is damaged
                claim = msgspec.json.decode(data)
                return msgspec.json.encode(claim | {"buckets": claim["covered"]})
        return data

    async def list(self, prefix: str) -> AsyncIterator[builtins.list[Entry]]:
        async for page in self._store.list(await self._stored(prefix)):
            if any("uploads/" in one.name or "versions/" in one.name for one in page):
                page = [one._replace(name=name) for one in page if (name := await self._shown(one.name))]
            if page:
                yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        found = await self._store.folders(await self._stored(prefix))
        return sorted([name for one in found if (name := await self._shown(one))])

    async def delete(self, name: str) -> None:
        await self._store.delete(await self._stored(name))

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        return await self._store.abort_uploads(lambda name: is_dead(_ESCAPED.sub(".", name)))

    async def has_versions(self, name: str) -> bool:
        return await self._store.has_versions(await self._stored(name))

    async def now_us(self) -> int:
        return await self._store.now_us()

    async def probe(self) -> None:
        await self._store.probe()

    async def close(self) -> None:
        await self._store.close()

    async def _stored(self, name: str) -> str:
        return _HIDDEN.sub("%2E", name) if _HIDDEN.search(name) and await self._decide() else name

    async def _shown(self, name: str) -> str:
        """Empty for a name that a marked target has without its escapes, from before or from an older peer."""
        if _HIDDEN.search(name):
            return "" if await self._decide() else name
        if _ESCAPED.search(name):
            self._escapes = True  # even if the mark is lost
        return _ESCAPED.sub(".", name)

    async def _decide(self) -> bool:
        """ESCAPE-1"""
        async with self._deciding:
            if self._escapes is None:
                escapes = await self._is_marked()
                if not escapes and self._writes and (escapes := await self._hides()):
                    await self._store.put(ESCAPE_MARK, b"")
                self._escapes = self._escapes or escapes
        return self._escapes

    async def _renew_mark(self) -> bool:
        """Whether the target is marked now. Another peer may have marked it, or it may have lost the mark."""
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

    async def _hides(self) -> bool:
        folder = f"{TRIAL}{secrets.token_hex(16)}/"
        await self._store.put(name := f"{folder}a/.uploads/a.versions/a@/a", b"")
        try:
            return not [one async for page in self._store.list(folder) for one in page]
        finally:
            with suppress(TargetError):
                await self._store.delete(name)
