"""Goal (WINDOW-1): a key with very many versions is backed up like any other, in bounded memory."""

import asyncio
import gc
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.base.times import DAY_US
from peer.services.backup.items import NOTHING_NOTED, Item, Page
from peer.services.backup.leader.comparison import Comparison, ComparisonPlan
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.options import DEFAULT
from peer.services.backup.target import inventory, listings
from peer.services.backup.target.folders import Folder, Horizon
from peer.services.backup.target.names import Content, Record, folder_of, parse_name
from peer.services.backup.target.pruning import Pruning
from peer.services.backup.target.store import Entry, TargetError
from tests.support.backup.copier_world import SALT, CopierWorld
from tests.support.backup.windows import tiny_windows
from tests.support.effort import examples
from tools.lab.sim.backup.target import File

KINDS = [
    "put",
    *["version"] * 4,
    "marker",
    "tag",
    "remove",
    "days",
    "clock",
    "lose",
    "lose",
    "late",
    "cut",
    "tend",
]


class WindowSim(CopierWorld):
    def __init__(self, spool: Path | None, key: bytes = b"a") -> None:
        super().__init__()
        self.key, self.place = key, folder_of(self.name, key)
        self.copier = self.copier_with(SALT, spool)
        self.doubted: list[str] = []
        self.findings: set[tuple[str, str]] = set()
        self.clocks = SimpleNamespace(cautious_us=self.wall_us)
        self.target: Any = SimpleNamespace(
            store=self.store, copier=self.copier, area=lambda _: self, held=False
        )
        self.target.require_writable = self.target.read_marks = _nothing
        send = self.copier._writer._upload

        def send_in_any_order(job: Any, folder: str, item: Item, floor_us: int) -> Any:
            self.rng.seed(f"{item.version} {self.now_us}")
            return send(job, folder, item, floor_us)

        self.copier._writer._upload = send_in_any_order

    def now(self) -> float:
        return 0.0

    def files(self) -> dict[str, File]:
        return {name: file for name, file in self.memory.files.items() if parse_name(name)}

    def change(self, kind: str, pick: int) -> None:
        self.now_us += 4 * DAY_US * pick if kind == "days" else 1
        slots, names = sorted(self.keys.get(self.key, ())), sorted(self.files())
        if kind in ("put", "version", "marker"):
            self.put(self.key, None if kind == "marker" else bytes(pick), null=kind == "put")
        elif kind == "clock":
            self.ahead_us = (pick % 3 - 1) * DAY_US
        elif kind == "tag" and slots:
            self.tag(self.key, slots[pick % len(slots)], str(pick % 2))
        elif kind == "remove" and slots:
            self.remove(self.key, slots[pick % len(slots)])
        elif kind in ("lose", "late", "cut") and names:
            file = self.memory.files.pop(name := names[~pick % len(names)])
            if kind == "cut":
                self.memory.files[name] = File(file.data[:-1], self.now_us)
            self.doubted += [name] * (kind == "late")

    async def copy(self) -> object:
        doubted, self.doubted = self.doubted, []
        return (await self.copier.sync_folders(self, [self.place], deletions=True, distrusted=doubted))[:3]

    async def tend(self) -> object:
        """Check, take an inventory, and prune."""
        listing = await self.copier.lister.read(self.place)
        facts = listing.files, await listing.size(), await listing.newest(), await listing.has_unused()
        verified = await self.copier.verify(listing)
        inventory_writer = InventoryWriter(
            cast(Any, self),
            DEFAULT,
            self.target,
            _nothing,
            lambda *what: self.findings.add(what),
            AsyncMock(),
            repeats_losses=False,
        )
        await inventory_writer.write()
        pages = inventory.read(self.store, (await inventory.list_inventories(self.store))[0], ("",))
        lines = sorted([line async for _, page in pages for line in page])
        await self.copier.prune(
            listing, Pruning(self.store, Horizon(self.now_us - DAY_US, self.now_us - DAY_US))
        )
        return facts, await listing.total(Folder.summand), verified[:2], sorted(verified.damaged), lines


async def _nothing(*_: object) -> None:
    pass


@settings(max_examples=examples(25))
@given(
    st.lists(st.tuples(st.sampled_from(KINDS), st.integers(0, 9), st.booleans()), min_size=8, max_size=30),
    st.integers(1, 3),
    st.sampled_from([b"a", b"x" * 900]),
)
def test_tiny_windows_give_the_same_files_and_findings(
    history: list[tuple[str, int, bool]], size: int, key: bytes
) -> None:
    async def scenario(whole: WindowSim, windowed: WindowSim) -> None:
        windowed.versions_a_page = size
        for kind, pick, copies in [*history, ("days", 3, False), ("tend", 0, True)]:
            whole.change(kind, pick)
            windowed.change(kind, pick)
            assert kind != "tend" or await whole.tend() == await windowed.tend()
            assert not copies or await whole.copy() == await windowed.copy()
            assert (whole.files(), whole.findings) == (windowed.files(), windowed.findings)

    with TemporaryDirectory() as spool, tiny_windows(size):
        asyncio.run(scenario(WindowSim(None, key), WindowSim(Path(spool), key)))


@pytest.fixture
def small_windows() -> Iterator[None]:
    with patch.multiple(listings, MAX_FILES=10, WINDOW_FILES=10):
        yield


@pytest.mark.usefixtures("small_windows")
def test_memory_does_not_grow_with_the_versions_of_a_key(tmp_path: Path) -> None:
    """Goal: while a key is copied, compared, checked and pruned, only a few windows of it exist at a time."""
    versions, counts = 300, []

    class Watched(WindowSim):
        versions_a_page = 10

        async def page(
            self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
        ) -> Page:
            count()
            items, following = await super().page(key, noted, start)
            return Page([item._replace() for item in items], following)

    def count() -> None:
        counts.append(sum(type(one) in (Item, Entry, Record, Content) for one in gc.get_objects()))

    async def pages(prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
        async for page in listed(prefix):
            yield page
        count()

    async def scenario() -> None:
        assert [(await world.sync(world.key)).files for _ in range(2)] == [2 * versions, 0]
        replica: Any = SimpleNamespace(env=world, throttle=AsyncMock())
        lead = AsyncMock(backlog=SimpleNamespace(orders=list))
        await Comparison(
            replica, DEFAULT, world.target, lead, ComparisonPlan("check", frozenset({world.name}))
        ).run()
        world.keys.clear()
        await world.copy()
        world.now_us += 2 * DAY_US
        await world.tend()

    world = Watched(tmp_path)
    listed, world.memory.list, world.memory._page = world.memory.list, pages, 20
    world.memory.watchers.append(lambda _: len(world.memory.log) % 100 or count())
    for _ in range(versions):
        world.put(world.key, b"data", null=False)
    gc.freeze()  # hides all that exists from `get_objects`
    try:
        asyncio.run(scenario())
    finally:
        gc.unfreeze()
    assert 0 < max(counts) < versions
    assert not world.files() and not list(tmp_path.iterdir())


@pytest.mark.usefixtures("small_windows")
def test_failures_say_what_to_do_and_leave_no_scratch_file(tmp_path: Path) -> None:
    world = WindowSim(spool := tmp_path / "spool")
    for _ in range(20):
        world.put(world.key, b"data", null=False)
    asyncio.run(world.copy())
    world.keys.clear()
    with pytest.raises(TargetError, match=r"cannot be kept in .*spool: .*check that disk"):
        asyncio.run(world.copy())
    spool.mkdir()
    world.memory.faults.full = True
    with pytest.raises(TargetError) as raised:
        asyncio.run(world.copy())
    assert raised.value.cause == "full" and not list(spool.iterdir())
    of_a_killed_peer = asyncio.run(world.copier.lister.read(world.place))
    (spool / "other.tmp").touch()
    listings.delete_leftovers(spool)
    assert of_a_killed_peer.files == 40 and list(spool.iterdir()) == [spool / "other.tmp"]


@pytest.mark.parametrize(
    "young", ["nothing", "the content", "the name of the next", "the listing of the next"]
)
def test_a_long_listing_keeps_a_content_without_a_record_as_long_as_a_short_one(
    tmp_path: Path, young: str
) -> None:
    """Goal (BACKUP-2)."""
    world = WindowSim(tmp_path)
    for _ in range(2):
        world.put(world.key, b"data")
        asyncio.run(world.copy())
    content, record, _, following = sorted(world.files())
    del world.memory.files[record]
    late_us = world.now_us + 30 * DAY_US
    for name in {"the content": [content], "the listing of the next": [following]}.get(young, []):
        world.memory.files[name] = world.memory.files[name]._replace(modified_us=late_us + 1)
    horizon = Horizon(0 if young == "the name of the next" else late_us, late_us)
    with tiny_windows():
        listing = asyncio.run(world.copier.lister.read(world.place))
        assert asyncio.run(listing.orphans(horizon)) == ([content] if young == "nothing" else [])


def test_a_file_that_may_still_arrive_ends_its_slot_but_is_not_listed(tmp_path: Path) -> None:
    """Goal (COPIER-4)."""
    world = WindowSim(tmp_path)
    for _ in range(2):
        world.put(world.key, b"data")
        asyncio.run(world.copy())
    first, late = asyncio.run(world.folder(world.key)).slots["null"]
    del world.memory.files[late.name]
    with tiny_windows():
        listing = asyncio.run(world.copier.lister.read(world.place))
        asyncio.run(listing.add_expected(late))
        window = asyncio.run(listing.window(["null"], latest=True))
    assert window.slots == {"null": [first, late]} and late not in window.entries


def test_a_record_is_newer_than_its_content_by_a_coarse_clock() -> None:
    """Goal (COPIER-2): also if the content's name is the later one."""
    world = WindowSim(None)
    world.put(world.key, b"data")
    asyncio.run(world.copy())
    content, record = sorted(world.files())
    entries = [Entry(content.replace("2024", "2025", 1), 1, 0), Entry(record, 1, 0)]
    listing = listings.Listing(Folder(world.place, entries))
    assert listing.files == 2 and asyncio.run(listing.newest()) == entries[1]
