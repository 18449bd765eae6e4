"""Runs real comparisons over a `CopierWorld`, without a cluster."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

from peer.base.times import SECOND_US
from peer.services.backup.leader.comparison import Comparison, ComparisonPlan
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.claims import Cover
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import LAST_US
from peer.services.backup.target.store import Store
from peer.services.backup.worker import Order
from tests.support.backup.copier_world import CopierWorld


async def _no_buckets() -> AsyncIterator[Any]:
    for bucket in ():
        yield bucket


class ComparedWorld(CopierWorld):
    def __init__(self, store: Store | None = None) -> None:
        super().__init__(store=store)
        self.options = DEFAULT
        self.require_writable = AsyncMock()
        self.catalog = SimpleNamespace(areas=[], buckets=_no_buckets, wants=bool)
        self.cover = Cover(LAST_US)
        """At first all removals are covered."""
        self.witnesses: list[str] = []
        self.synced: list[str] = []
        self.listed: Counter[str] = Counter()
        """Both are of the last comparison."""
        self._jobs: list[asyncio.Task[None]] = []
        self._job_lock = asyncio.Lock()
        list_store = self.store.list

        def counting(prefix: str, *retry: Any) -> Any:
            self.listed[prefix] += 1
            return list_store(prefix, *retry)

        self.store.list = counting

    def now(self) -> float:
        return self.now_us / SECOND_US

    sleep = staticmethod(asyncio.sleep)

    def call_later(self, delay_s: float, callback: Any) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(delay_s, callback)

    async def copy(self, data: bytes, key: bytes = b"a") -> None:
        self.put(key, data)
        await self.sync(key)

    def _add_job(self, order: Order, *_: object, watcher: Any) -> None:
        async def job() -> None:
            async with self._job_lock:
                if order.by_folder:
                    result = await self.copier.sync_folders(
                        self, order.folders(self.copier.names), deletions=True
                    )
                else:
                    result = await self.sync(order.key, distrusted=order.distrusted)
            watcher(result.files > 0)

        self.synced += order.folders(self.copier.names)
        self._jobs.append(asyncio.create_task(job()))

    async def compare(
        self, why: str = "daily", *, cautious_us: int | None = None, is_folder: bool = False
    ) -> Comparison:
        async def each(items: list[Any], act: Any, at_once: int) -> None:
            for item in items:
                await act(item)

        self.clocks = SimpleNamespace(cautious_us=lambda: self.now_us if cautious_us is None else cautious_us)
        replica: Any = SimpleNamespace(env=self, throttle=AsyncMock(each=each))
        target: Any = SimpleNamespace(
            store=self.store,
            copier=self.copier,
            held=False,
            require_writable=self.require_writable,
            read_marks=lambda: Marks.read(self.store),
            area=lambda _: self,
            catalog=self.catalog,
            backup=SimpleNamespace(name="offsite", keep_s=0, machine="nas" * is_folder),
        )
        backlog = SimpleNamespace(
            orders=list, oldest_order=tuple, oldest_failure=tuple, hold=bool, add=self._add_job
        )
        leader = AsyncMock(backlog=backlog, witnesses=self.witnesses.copy, is_repairing=False)
        leader.cover.return_value = self.cover
        self.synced.clear()
        self.listed.clear()
        comparison = Comparison(replica, self.options, target, leader, ComparisonPlan(why))
        try:
            await comparison.run()
        finally:
            await comparison.scratch.clear()
        return comparison
