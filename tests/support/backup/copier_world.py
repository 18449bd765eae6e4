"""A copier between an area in memory and a target, under a clock that the test moves."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, cast

from peer.base.times import DAY_US
from peer.replication.env import Env
from peer.services.backup.copier import Copier, SyncResult
from peer.services.backup.items import NOTHING_NOTED, Item, Page, VersionChanged
from peer.services.backup.target import marks
from peer.services.backup.target.ciphers import PLAIN, Cipher
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.folders import Folder, folders_in, read_folder
from peer.services.backup.target.names import folder_of, slot_of
from peer.services.backup.target.records import read_content, read_record
from peer.services.backup.target.store import Retry, Store
from tools.lab.sim.backup.target import MemoryStore

SALT = bytes(range(32))
START_US = 20_000 * DAY_US
ODD_KEYS = [
    key.encode()
    for key in (
        *("a", "a/", "a//b", "/", ".", "..", "../a", " .. /a", "a/./b", "a@", "a@/b", "%", "%25", "%~", "a%2Fb"),
        *("2026/M\u00fcller & S\u00f6hne + 1.pdf", "2026/Mu\u0308ller & So\u0308hne + 1.pdf", "\u212b", "\u00c5"),
        *("\0", "\t\r\n\x7f", "\u2400", "\u201b", "a\uff0fb", "\uff0e", "\uff0e\uff0e/a", "\uffff", 'a\\b:*?"<>|'),
        *("\U0001f3dd", "[a]{b}#=;'", " a ", "a/xl.meta/b", "xl.meta", "a__XLDIR__/b", ".minio.sys/a"),
        *(".atoll/backup.json", "a@/2024-10-04T00-00-00.000000Z_deleted_null"),
        *("x" * 171, "x" * 172, "x" * 1024, "x" * 1023 + "y", "\u00fc" * 512, "/" * 1024, "\1" * 1024),
        "x" * 60 + "/" + "y" * 75 + "/" + "z" * 79,
    )
]  # fmt: skip


class CopierWorld:
    """It is the area `photos` and the copier's `Env` as well."""

    name = "photos"
    versions_a_page = 5000

    def __init__(self, cipher: Cipher = PLAIN, store: Store | None = None) -> None:
        self.now_us = START_US
        self.ahead_us = 0
        """How far the peer's clock is ahead of the target's."""
        self.rng = random.Random(1)
        self.memory = MemoryStore(lambda: self.now_us, page=5)
        self.store = store or self.memory
        self.cipher = cipher
        self.keys: dict[bytes, dict[str, Item]] = {}
        self.paced = 0
        self.meanwhile: list[Callable[[], Awaitable[object]]] = []
        """One of them runs in the middle of each content that is read."""
        self.copier = self.copier_with(SALT)

    def copier_with(self, salt: bytes, spool: Path | None = None) -> Copier:
        async def pace(size: int) -> None:
            self.paced += size

        return Copier(cast(Env, self), self.store, self.cipher, salt, pace, spool=spool)

    def wall_us(self) -> int:
        return self.now_us + self.ahead_us

    def put(self, key: bytes, data: bytes | None, *, null: bool = True) -> str:
        """Add a version, or a delete marker for None; return its slot."""
        self.now_us += 1000
        version = f"{self.now_us:032x}"
        slot = slot_of(version, null)

        async def content() -> AsyncIterator[bytes]:
            assert data is not None
            yield data[:1]
            if self.meanwhile:
                await self.meanwhile.pop(0)()
            if version not in [item.version for item in self.keys[key].values()]:
                raise VersionChanged
            yield data[1:]

        sized = (None, None) if data is None else (len(data), content)
        item = Item(version, null, self.wall_us(), self.wall_us(), {"tags": {}}, *sized)
        self.keys.setdefault(key, {})[slot] = item
        return slot

    def tag(self, key: bytes, slot: str, value: str) -> None:
        self.now_us += 1000
        self.keys[key][slot] = self.keys[key][slot]._replace(
            state={"tags": {"t": value}}, changed_us=self.wall_us()
        )

    def remove(self, key: bytes, slot: str = "null") -> None:
        self.now_us += 1000
        del self.keys[key][slot]

    async def read(self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED) -> list[Item]:
        return sorted(self.keys.get(key, {}).values(), key=lambda item: item.version)

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        items = self.keys.get(key, {})
        slots = sorted((slot for slot in items if slot.encode() < (start or b"~")), reverse=True)
        taken = slots[: self.versions_a_page]
        following = taken[-1].encode() if taken != slots else None
        return Page(sorted((items[slot] for slot in taken), key=lambda item: item.version), following)

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        return self.wall_us()

    async def scan(
        self, prefix: bytes = b"", retry: Retry | None = None
    ) -> AsyncIterator[tuple[bytes, Item]]:
        for key in sorted(key for key in self.keys if key.startswith(prefix)):
            for item in await self.read(key):
                yield key, item

    async def found(self, keep_s: int = 86_400, cluster: str = "one") -> marks.Marks:
        return await create_backup(
            self.store, self.cipher, backup_id=f"id-{cluster}", salt=SALT, cluster=cluster, generation=0, keep_s=keep_s
        )  # fmt: skip

    async def sync(self, key: bytes, **options: Any) -> SyncResult:
        return await self.copier.sync(self, key, **{"deletions": True, **options})

    async def folder(self, key: bytes) -> Folder:
        return await read_folder(self.store, folder_of(self.name, key))

    async def prune(self, keep_s: int = 0) -> int:
        pruning = await (await marks.Marks.read(self.store)).begin_pruning(self.store, self.wall_us(), keep_s)
        return sum([await self.copier.prune(one, pruning) async for one in folders_in(self.store)])

    async def restored(self, at_us: int | None = None) -> dict[bytes, list[bytes | None]]:
        return await restored(self.store, self.cipher, at_us)


async def restored(store: Store, cipher: Cipher, at_us: int | None = None) -> dict[bytes, list[bytes | None]]:
    """The contents of each key's versions, oldest first."""
    found: dict[bytes, list[bytes | None]] = {}
    async for folder in folders_in(store):
        for record in folder.at(at_us):
            described = await read_record(store, cipher, record)
            data = b"".join([block async for block in read_content(store, cipher, record, described)])
            found.setdefault(described.key, []).append(None if described.size is None else data)
    return found
