"""Remembers how a device has spelled names, in registers, so that every peer can refuse a mistaken deletion.

DAVNAME-3  A device that may take one file for two cannot delete it as a duplicate. That needs both Unicode forms in its
    requests or listings, and one request that found the file, or a folder above it, under another form.
DAVNAME-4  One address can lead to twins: both Unicode forms, or `a` and `a/`. When a device has removed one, neither
    its repeated request nor its save under that name hits the other.
"""

import hashlib
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final
from unicodedata import is_normalized

import msgspec

from atoll.errors import AtollError, Conflict
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.identity.accounts.records import Tries

KEPT_US: Final = 86_400 * SECOND_US
"""A program that syncs may delete hours after it has compared."""
TWIN_KEPT_US: Final = 3600 * SECOND_US
"""Short, because meanwhile Finder cannot reach a composed twin."""
_FORMS: Final = ("NFC", "NFD")


class Spellings:
    """The notes on the request's access key. They are stored as counts of tries, which expire."""

    def __init__(self, call: Call) -> None:
        self._device, self._downloads = call.principal.access_key, call.method == "GET"
        self._table, self._env = call.context.accounts.tables.tries, call.context.replica.env
        self._noted: set[str] = set()

    async def note_forms(self, spelled: bytes) -> None:
        for form in _FORMS:
            if form not in self._noted and not is_normalized(form, spelled.decode()):
                self._noted.add(form)
                with suppress(AtollError):  # exact names must work on full disks
                    await self._note("not", form)

    async def note_respelled(self, bucket: str, prefix: bytes) -> None:
        """The device has reached the last name of this prefix by another form."""
        try:
            await self._note("respelled", bucket, prefix)
        except AtollError:
            if not self._downloads:
                raise

    async def refuse_if_seen_twice(self, bucket: str, prefix: bytes) -> None:
        """DAVNAME-3."""
        if prefix.isascii() or not all([await self._has("not", form) for form in _FORMS]):
            return
        for start in accumulate(name + b"/" for name in prefix.split(b"/")[:-1]):
            if await self._has("respelled", bucket, start):
                raise ambiguous(
                    start[:-1], "exists only once, but this device may know it by two Unicode forms"
                )

    async def note_twin(self, bucket: str, removed: bytes, twin: bytes) -> None:
        await self._note("twin", bucket, removed, twin, kept_us=TWIN_KEPT_US)

    async def is_twin(self, bucket: str, removed: bytes, twin: bytes) -> bool:
        """Whether `twin` existed beside a key when the device removed that (DAVNAME-4)."""
        return await self._has("twin", bucket, removed, twin)

    async def keep(self, content: dict[str, Any], kept_us: int, *fact: str | bytes) -> None:
        """Store a note with content, for `recall`."""
        note = Tries(1, self._now_us() + kept_us, more=content)
        await self._table.change(self._row(fact), lambda _: note)

    async def recall(self, *fact: str | bytes) -> dict[str, Any] | None:
        note = await self._table.get(self._row(fact))
        return note.more if note and note.until_us > self._now_us() else None

    async def forget(self, *fact: str | bytes) -> None:
        if await self._has(*fact):
            await self._table.delete(self._row(fact))

    async def _note(self, *fact: str | bytes, kept_us: int = KEPT_US) -> None:
        if not await self._has(*fact, for_us=kept_us * 9 // 10):
            note = Tries(1, self._now_us() + kept_us)
            await self._table.change(self._row(fact), lambda _: note)

    async def _has(self, *fact: str | bytes, for_us: int = 0) -> bool:
        note = await self._table.get(self._row(fact))
        return note is not None and note.until_us > self._now_us() + for_us

    def _row(self, fact: tuple[str | bytes, ...]) -> bytes:
        return hashlib.sha256(msgspec.msgpack.encode(("dav", self._device, *fact))).digest()[:16]

    def _now_us(self) -> int:
        return self._env.clocks.cautious_us() or self._env.wall_us()


def ambiguous(name: bytes, why: str) -> Conflict:
    message = f"{name.decode()[-80:]!r} {why}, so nothing changed; if you mean it, use the web page"
    return Conflict(message, code="AmbiguousName", status=409)
