"""The comparison of a backup over synthetic listings: time and memory at two sizes (docs/benchmarks.md)."""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from peer.services.backup.copier import Copier
from peer.services.backup.items import Item
from peer.services.backup.leader.comparison import Comparison, ComparisonPlan
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.names import Content, Record, SizeAndHash, folder_of
from peer.services.backup.target.records import VersionDescription, state_digest
from peer.services.backup.target.store import Entry
from tests.support.cluster.throughput import proc_sum
from tests.support.effort import few

SIZES = (few(2_000, 10_000), few(20_000, 1_000_000))
SALT, TIME_US = bytes(32), 1_800_000_000_000_000
STATE = {"modified_us": TIME_US, "bucket_created_us": TIME_US, "etag": "e" * 32, "content_type": "image/jpeg"}
ITEM = Item("0" * 32, True, TIME_US, TIME_US, STATE, 4096, None)
CONTENT = Content("", TIME_US, "0" * 16, "")
RECORD = Record(
    "",
    TIME_US,
    ITEM.version,
    True,
    "d" * 16,
    CONTENT,
    SizeAndHash(4096, "0" * 32),
    SizeAndHash(500, "0" * 16),
    "",
)


class Sides:
    """A bucket, and a target that has all of it."""

    def __init__(self, keys: int) -> None:
        self.keys = keys
        self.listings = 0
        self.own_s = 0.0
        """The CPU time for making up the target's names."""

    async def scan(self, retry: object) -> AsyncIterator[tuple[bytes, Item]]:
        self.listings += 1
        for number in range(self.keys):
            yield b"photos/%07d.jpg" % number, ITEM

    async def list(self, prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
        if prefix != "one/":  # the folder at the end of a page
            return
        self.listings += 1
        content, record = CONTENT.name, RECORD.name
        for first in range(0, self.keys, 500):
            began_s, page = time.process_time(), []
            for key in (b"photos/%07d.jpg" % number for number in range(first, first + 500)):
                folder = folder_of("one", key)
                digest = state_digest(
                    SALT, VersionDescription("one", key, ITEM.version, True, STATE, None, 4096)
                )
                page.append(Entry(folder + content, 4096, TIME_US))
                page.append(Entry(folder + record.replace(RECORD.digest, digest), 500, TIME_US))
            self.own_s += time.process_time() - began_s
            yield page


def compare(sides: Sides) -> None:
    def stub(**fields: Any) -> Any:
        return SimpleNamespace(**fields)

    env = stub(now=lambda: 0.0, wall_us=lambda: TIME_US, clocks=stub(cautious_us=lambda: TIME_US))
    copier = Copier(env, stub(list=sides.list), PLAIN, SALT)
    target = stub(
        store=sides,
        area=lambda _: sides,
        copier=copier,
        read_marks=AsyncMock(),
        require_writable=AsyncMock(),
        held=False,
    )
    replica, lead = stub(env=env, throttle=AsyncMock()), stub(backlog=stub(orders=list))
    comparison = Comparison(replica, DEFAULT, target, lead, ComparisonPlan("daily", frozenset({"one"})))
    asyncio.run(comparison.run())


@pytest.mark.figures
def test_equal_keys_are_listed_once_in_flat_memory(
    record_property: Callable[[str, object], None],
) -> None:
    for keys in SIZES:
        Path("/proc/self/clear_refs").write_text("5")  # resets the peak
        sides, before, began_s = Sides(keys), proc_sum([os.getpid()], "status", "VmRSS"), time.process_time()
        compare(sides)
        assert sides.listings == 2
        used_s = time.process_time() - began_s - sides.own_s
        grown_kib = proc_sum([os.getpid()], "status", "VmHWM") - before
        record_property(f"{keys:,} keys", f"{used_s:.1f} CPU-s, RSS grows by {grown_kib:,} KiB")
        assert before and grown_kib < 8 << 10
