"""The page of the ring: every partition's state, changes in progress, a peer's partitions, and where a key is stored."""

import asyncio
import json
import re
from base64 import b64encode
from collections import Counter
from collections.abc import Callable
from itertools import combinations
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import HealthCheck, given, settings
from rich.text import Text
from textual.pilot import Pilot
from textual.widgets import Static

import tui
from atoll.client import Event
from atoll.errors import NotFound, Unavailable
from peer.health.status.standing import with_standing
from tests.support.status.busy_join import busy_join
from tests.support.status.sent import as_sent
from tests.support.terminal.canned import (
    JSON,
    PEERS,
    Clock,
    cluster,
    healthy_events,
    node,
    play,
    screen,
    tell,
)
from tests.support.terminal.recordings import DATA
from tui.app import TopApp
from tui.model import cluster_of
from tui.partitions.found import LOOKUP_COLUMNS, LookupRow, rows_of, summary
from tui.partitions.heatmap import WORDS
from tui.partitions.mapview import AXIS, MapView
from tui.partitions.ringwords import _append_owners
from tui.reading import lookup as found_of
from tui.widgets.footer import Keys
from tui.widgets.rows import Rows


def wide_ring(partitions: int = 4096, members: int = 5, **changes: Any) -> dict[str, Any]:
    """A ring in which partition p belongs to the members p, p + 1 and p + 2, modulo their number."""
    told = {
        "epoch": {"generation": 1, "number": 3, "kind": "final"},
        "members": [{"id": f"{number:016x}", "name": f"peer-{number}"} for number in range(1, members + 1)],
        "owners": [[(part + i) % members for i in range(3)] for part in range(partitions)],
    }
    return told | changes


def draining(pending: range) -> dict[str, Any]:
    """A ring in which every eighth partition changes its owners. The partitions in `pending` have still to be fetched."""
    before = wide_ring()["owners"]
    after = [
        [(part + i + 1) % 5 for i in range(3)] if part % 8 == 0 else before[part] for part in range(4096)
    ]
    bits = bytearray(512)
    for partition in pending:
        bits[partition >> 3] |= 1 << (partition & 7)
    epoch = {"generation": 1, "number": 4, "kind": "joint"}
    return wide_ring(owners=after, before=before, epoch=epoch, pending=b64encode(bits).decode())


def nodes(members: int = 5, *dead: int, **changes: Any) -> dict[str, Any]:
    """A cluster of so many peers, of which those with the numbers in `dead` are dead."""
    full = 0 if dead else 4096
    told = [node(n, "dead" if n in dead else "alive", whole=n not in dead) for n in range(1, members + 1)]
    partitions = {"total": 4096, "full": full, "degraded": 4096 - full, "unavailable": 0}
    return cluster(**({"nodes": told, "partitions": partitions} | changes))


def events(told: dict[str, Any] | None = None, ring: dict[str, Any] | None = None) -> list[Event]:
    """The events that show the ring: a connection, the cluster and the table."""
    return [
        Event("connected", {"url": PEERS[0], "before": None, "why": None}),
        Event("cluster", told or nodes()),
        Event("ring", ring or wide_ring()),
    ]


async def shown(app: TopApp, pilot: Pilot[None], *keys: str) -> str:
    """Press these keys, redraw, and return the screen's text."""
    await pilot.press(*keys)
    await tell(app, pilot)
    return screen(app)


def drawn(app: TopApp) -> str:
    """The map's cells, without the names of the bands."""
    view = app.query_one(MapView)
    return "".join(view.render_line(y).text[AXIS * view.has_bands :] for y in range(view.size.height))


LARGE = (160, 48)


async def answered(app: TopApp, pilot: Pilot[None], holds: Callable[[], bool]) -> None:
    """Redraw until the condition holds."""
    async with asyncio.timeout(20):
        while not holds():
            app.redraw()
            await pilot.pause(0.01)
    await tell(app, pilot)


@pytest.mark.parametrize(
    "size",
    [
        (80, 24),
        (45, 14),
        pytest.param((120, 40), marks=pytest.mark.slow),
        pytest.param((200, 60), marks=pytest.mark.slow),
    ],
)
def test_every_usual_size_shows_the_map_its_legend_and_the_selected_partition(size: tuple[int, int]) -> None:
    """Goal: at every usual size the page shows the map, its legend and the selected partition."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        for words in (
            "healthy 4,096",
            "degraded 0",
            "unavailable 0",
            "partition 0",
            "3 of 3 replicas live: healthy",
        ):
            assert words in text, (words, text)
        for name in ("peer-1", "peer-2", "peer-3"):
            assert f"● {name}" in " ".join(text.split())
        assert set("12345") <= set(drawn(app)) and "fewer" not in text

    play(events(), story, size=size)


@pytest.mark.parametrize("no_color", [True, False])
def test_without_colour_or_unicode_cells_show_owners_and_trouble(
    no_color: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: without colour or Unicode, cells show owners and trouble; after `d`, the number of live replicas."""
    if no_color:
        monkeypatch.setenv("NO_COLOR", "1")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert all(f"peer-{n}" in drawn(app) for n in range(1, 6)) and "5  peer-5 20.0 %" in text
        assert no_color or text.isascii()
        await tell(app, pilot, Event("cluster", nodes(5, 2, 3)))
        assert all(words in drawn(app) for words in ("peer-2 dead", "! unavailable !", "- degraded -"))
        assert "! unavailable 1,639" in await shown(app, pilot, "d")
        assert all(sign * 20 in drawn(app) for sign in "!23")

    play(events(), story, unicode=no_color, size=LARGE)


def painted(app: TopApp) -> Counter[str]:
    """The number of the map's characters on each peer's colour, by the peer's name."""
    view, names = app.query_one(MapView), {peer.colour: peer.name for peer in app.state.peers}
    return Counter(
        names[segment.style.bgcolor.name]
        for y in range(view.size.height)
        for segment in view.render_line(y)
        if segment.style.bgcolor.name in names
        for _ in segment.text
    )


@pytest.mark.parametrize(("members", "seats"), [(4, 0), (7, 6), (8, 4)])
def test_colours_agree_with_the_shares_and_a_death_changes_only_that_peers_copies(
    members: int, seats: int
) -> None:
    """Goal: also where one peer is the first owner of most partitions. The 70 sets of 4 among 8 are drawn as bars."""
    rows = [list(row) for row in combinations(range(members), seats or 3)]
    changes = {"code": f"{seats - 2}+2", "holders": rows} if seats else {"owners": rows}

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        before = painted(app)
        assert app.query_one(MapView).has_bands == (members < 8)
        assert [n / before.total() for n in before.values()] == pytest.approx(
            [1 / members] * members, abs=0.01
        )
        await tell(app, pilot, Event("cluster", nodes(members, 2)))
        assert "peer-2 dead" in drawn(app) and "--" in drawn(app)
        del before["peer-2"]
        assert painted(app) == pytest.approx(before, rel=0.04)
        back = nodes(members)
        back["nodes"][1]["whole"] = False
        await tell(app, pilot, Event("cluster", as_sent(back)))
        assert "peer-2 catching up" in drawn(app)

    play(events(nodes(members), wide_ring(len(rows), members, **changes)), story)


@pytest.mark.parametrize("members", [5, 300])
def test_one_bad_partition_among_thousands_shows_in_bands_and_in_bars(members: int) -> None:
    ring = wide_ring(members=members)
    ring["owners"][2000] = [0, 0, 1]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3", "end")
        assert "?" in drawn(app)

    play(events(nodes(members), ring), story)


def test_the_first_screen_of_dev_has_a_ring_and_all_peers_at_80_by_24() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot)
        assert all(words in text for words in ("⣿", "3 of 3", "peer-3", "read repair")), text

    play(healthy_events(), story, panel=[("API", PEERS[0])] * 9)


def test_a_map_without_the_focus_has_no_cursor() -> None:
    """Goal: without the focus no cell is drawn as the cursor."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        assert ">" in drawn(app)
        app.screen.set_focus(None)
        view = app.screen.query_one(MapView)
        await answered(app, pilot, lambda: not view.has_focus)
        assert ">" not in drawn(app)

    play(events(), story)


def test_partitions_of_a_dead_or_incomplete_peer_are_shown_as_degraded_at_once() -> None:
    """Goal: if a peer dies, or lacks data, its partitions are shown as degraded at once."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        await tell(app, pilot, Event("cluster", nodes(5, 1)))
        text = screen(app)
        assert "2 of 3 replicas live: degraded" in text and "✗ peer-1 dead" in text and "healthy 0" in text
        part = nodes(5)
        part["nodes"][0]["whole"] = False
        await tell(app, pilot, Event("cluster", as_sent(part)))
        text = screen(app)
        assert "3 of 3 owners up, 1 unconfirmed: degraded" in text and "◒ peer-1 catching up" in text
        assert "degraded 2,458" in text and "healthy 1,638" in text
        await tell(app, pilot, Event("cluster", nodes(5)))
        assert "healthy 4,096" in screen(app)

    play(events(), story)


def test_a_map_that_changes_while_it_is_hidden_keeps_its_width() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        view = app.query_one(MapView)
        before = view.cell_partitions
        await pilot.press("4")
        assert not view.size
        view.lay_out()
        assert view.cell_partitions == before

    play(events(), story, size=(160, 48))


def test_the_legend_counts_no_more_full_partitions_than_the_peer_reports() -> None:
    """Goal: the legend never counts more full partitions than the answering peer reports."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert "healthy 4,000" in text and "degraded 96" in text
        assert "96 fewer are healthy than the map shows" in text

    told = nodes(5, partitions={"total": 4096, "full": 4000, "degraded": 96, "unavailable": 0})
    play(events(told), story)


def test_a_ring_change_shows_moving_partitions_and_both_owner_sets_until_it_ends() -> None:
    """Goal: during a change of the ring the page marks and counts moving partitions, and shows the old and new owners.
    Afterwards all of that disappears."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3", "d")
        app.query_one(MapView).go(0)
        text = await shown(app, pilot)
        assert "moved 256  ~ moving 256" in text and "healthy 3,584" in text
        assert "256 of 512 partitions have moved" in text
        assert "yet to move" in text
        assert "before 1 ● peer-1 alive  2 ● peer-2 alive  3 ● peer-3 alive" in text
        assert "now    2 ● peer-2 alive  3 ● peer-3 alive  4 ● peer-4 alive" in text
        await tell(app, pilot, Event("ring", draining(range(0))))
        text = screen(app)
        assert "512 of 512 partitions have moved; the change is about to end" in text
        assert "its new owners have it, the change goes on" in text and "moved 512" in text
        after = draining(range(0))["owners"]
        final = wide_ring(owners=after, epoch={"generation": 1, "number": 5, "kind": "final"})
        await tell(app, pilot, Event("ring", final))
        assert "the ring has just changed" in screen(app)
        await tell(app, pilot, Event("cluster", nodes(5, epoch=final["epoch"])))
        text = screen(app)
        assert (
            "moving" not in text
            and "moved" not in text
            and "has just changed" not in text
            and "before" not in text
        )

    joint = {"generation": 1, "number": 4, "kind": "joint"}
    partitions = {"total": 4096, "full": 3584, "degraded": 512, "unavailable": 0}
    told = nodes(5, epoch=joint, partitions=partitions)
    play(events(told, draining(range(0, 2048, 8))), story, size=(100, 30))


def test_partitions_whose_chunks_are_copied_after_the_change_count_as_moving() -> None:
    """Goal: partitions whose chunks are still being copied after the change count as moving."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        pending = draining(range(512))["pending"]
        await tell(app, pilot, Event("ring", wide_ring(pending=pending)))
        assert "0 of 512 partitions have moved" in screen(app)
        await tell(app, pilot, Event("ring", wide_ring(pending=draining(range(128))["pending"])))
        assert "384 of 512 partitions have moved" in screen(app) and "moving 128" in screen(app)

    play(events(), story, size=(120, 30))


def test_keys_and_mouse_move_the_cursor_and_n_jumps_to_the_next_problem() -> None:
    """Goal: keys and mouse reach every partition, and `n` jumps to the next one with a problem."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "partition 1 " in await shown(app, pilot, "3", "full_stop")
        view = app.query_one(MapView)
        view.go(4094)
        text = await shown(app, pilot, "full_stop", "full_stop")
        assert "partition 4,095" in text and "hash" not in text and 4095 in view.cell_partitions
        await shown(app, pilot, "home", "down")
        assert view.cursor == 0
        await shown(app, pilot, "right")
        assert 0 not in view.cell_partitions
        await shown(app, pilot, "n")
        assert "every partition has all its live replicas" in screen(app)
        bad = wide_ring()
        bad["owners"][3001] = [0, 1]
        await tell(app, pilot, Event("ring", bad))
        assert "partition 3,001  its owners are not known" in await shown(app, pilot, "n")
        assert "?" in drawn(app)
        await shown(app, pilot, "end")
        last = view.cursor
        await shown(app, pilot, "home")
        await pilot.click(MapView, offset=(view.size.width - 1, 3))
        assert view.cursor == last != 0

    play(events(), story)


def test_o_highlights_the_partitions_of_each_peer_in_turn() -> None:
    """Goal: `o` highlights the partitions of each peer in turn, and Escape ends that."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3", "o")
        assert "peer-1 owns 2,458 partitions" in text and set(re.findall(r"peer-\d", drawn(app))) == {
            "peer-1"
        }
        assert "peer-2 owns" in await shown(app, pilot, "o")
        assert "peer-1 owns" in await shown(app, pilot, "O")
        assert "owns 2," not in await shown(app, pilot, "escape")
        assert "peer-5 owns" in await shown(app, pilot, "O")
        assert "owns 2," not in await shown(app, pilot, "o")

    play(events(), story, size=LARGE)


@pytest.mark.parametrize("members", [4, 12])
def test_a_new_peer_whose_name_sorts_first_leaves_the_others_in_their_places(members: int) -> None:
    """Goal: 4 peers have bands, and 12 have bars. In both, a join changes only what the new peer has taken."""
    old = [list(row) for row in combinations(range(members), 3)] * 4
    new = [[members, *row[1:]] if part < len(old) // 4 else row for part, row in enumerate(old)]
    joined = nodes(members + 1)
    joined["nodes"][-1]["name"] = "extra"

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        def places() -> list[list[str]]:
            return [[cell[0].member for cell in lane] for lane in app.query_one(MapView)._cells]

        await shown(app, pilot, "3")
        earlier, extra = places(), joined["nodes"][-1]["id"]
        await tell(app, pilot, Event("cluster", joined), Event("ring", wide_ring(0, members + 1, owners=new)))
        assert "extra" in drawn(app) and app.query_one(MapView).has_bands == (members == 4)
        for before, now in zip(earlier, places(), strict=False):
            assert all(member in (was, extra) for was, member in zip(before, now, strict=False))
        assert extra not in {lane[0] for lane in places()[:members]}

    play(events(nodes(members), wide_ring(0, members, owners=old)), story, size=LARGE)


@pytest.mark.parametrize("field", ["before", "former"])
def test_a_join_shows_who_gives_what_and_a_death_meanwhile_stands_out(field: str) -> None:
    """Goal: the new peer lacks copies, as in a real join. That is counted as degraded, but drawn as a move."""
    old = wide_ring(members=4)["owners"]
    new = [[4, *row[1:]] if part % 4 < 2 else row for part, row in enumerate(old)]
    ring = wide_ring(owners=new, pending=draining(range(2048))["pending"], **{field: old})
    told, failed = nodes(), nodes(5, 1)
    told["nodes"][4] = failed["nodes"][4] = with_standing(node(5, whole=False))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert "peer-5 takes 1,024 from peer-1, 1,024 from peer-2" in text and "degraded 2,048" in text
        assert "1→5" in text and "░" in drawn(app) and "--" not in drawn(app)
        assert "peer-1 gives 1,024 to peer-5" in await shown(app, pilot, "o")
        await tell(app, pilot, Event("cluster", failed))
        assert "--" in drawn(app) and "peer-1 dead" in drawn(app)

    play(events(told, ring), story, size=LARGE)


@pytest.mark.parametrize(
    ("code", "flags"), [("chunks_damaged", []), ("catching_up", ["read-only"]), ("disk_slow", ["slow"])]
)
def test_a_move_does_not_hide_that_an_earlier_owner_lacks_copies(code: str, flags: list[str]) -> None:
    old = wide_ring()["owners"]
    ring = wide_ring(owners=[[4, *old[0][1:]], *old[1:]], former=old, pending=draining(range(1))["pending"])
    told = nodes(reasons=[{"code": code, "message": ""}])
    told["nodes"][4] = with_standing(node(5, whole=False, flags=flags))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "peer-1 gives 1 to peer-5" in await shown(app, pilot, "3")
        assert "--" in drawn(app)

    play(events(told, ring), story)


def test_the_legend_of_48_peers_with_a_code_shows_the_dead_one_and_follows_the_selection() -> None:
    holders = [[(part + seat) % 48 for seat in range(6)] for part in range(480)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "peer-40  2.1 % dead" in await shown(app, pilot, "3")
        text = await shown(app, pilot, "O")
        assert "peer-48 owns 30 partitions, and holds fragments of 60" in text and "M  peer-48" in text

    play(events(nodes(48, 40), wide_ring(480, 48, code="4+2", holders=holders)), story)


class Asked:
    """A client whose lookups return the given answers."""

    def __init__(self, *answers: dict[str, Any] | Exception) -> None:
        self.answers = list(answers)
        self.calls: list[tuple[str, str | None, int]] = []

    async def lookup(
        self, bucket: str, key: str | None = None, *, chunks: bool = False, after: int = 0
    ) -> dict[str, Any]:
        self.calls.append((bucket, key, after))
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        return answer


def holder(number: int, holds: bool | None = True) -> dict[str, Any]:
    return {"id": f"{number:016x}", "name": f"peer-{number}", "state": "alive", "holds": holds}


def answer(first: int = 0, after: int | None = None, **changes: Any) -> dict[str, Any]:
    """What the API says about an object and three of its chunks. `after` is where the next page begins."""
    chunks = [
        {
            "index": index,
            "name": f"{index:064x}",
            "partition": index * 500 % 4096,
            "size": 4 << 20,
            "copies": [holder(3), holder(4, False), holder(5, None)],
        }
        for index in range(first, first + 3)
    ]
    told = {
        "bucket": "photos",
        "key": "a/b.jpg",
        "partition": 1234,
        "owners": [holder(1), holder(2, False), holder(3, None)],
        "object": {"size": 24 << 20, "etag": "e", "chunks": chunks, "next": after},
    }
    return told | changes


def asks(words: str) -> list[str]:
    """The keys that open the page of the ring and look up these words."""
    return [
        "3",
        "slash",
        *("slash" if char == "/" else "full_stop" if char == "." else char for char in words),
    ]


@pytest.mark.parametrize("size", [(80, 24), (120, 40), (45, 14)])
def test_a_lookup_marks_the_owners_and_chunks_of_a_key_and_lists_their_holders(size: tuple[int, int]) -> None:
    """Goal: `/bucket/key` marks the key's owners and chunks on the map and lists which peers hold them. If a peer dies the
    list shows it at once."""
    client = Asked(answer())

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press(*asks("photos/a/b.jpg"), "enter")
        await answered(
            app, pilot, lambda: bool(client.calls) and bool(app.query_one("#ring-rows", Rows).rows)
        )
        text = screen(app)
        assert client.calls == [("photos", "a/b.jpg", 0)]
        assert (
            (("◉" in text and "◆" in text) or size[1] < 20) and "owner 1" in text and "● peer-1 has" in text
        )
        assert "photos/a/b.jpg: partition 1,234, 24 MiB" in " ".join(text.split())
        rows = app.query_one("#ring-rows", Rows)
        assert "chunk 3\t1,000\t4.0 MiB\t● peer-3 has  ● peer-4 lacks  ● peer-5 ?" in rows.plain()
        assert app.query_one(MapView).cursor == 1234
        await tell(app, pilot, Event("cluster", nodes(5, 3)))
        assert "✗ peer-3 has" in rows.plain() and "✗ peer-3 (dead) ?" in rows.plain()
        await pilot.press("c")
        assert "owner 2" in app.clipboard and "partition 1,234" in app.clipboard
        text = await shown(app, pilot, "escape")
        assert "◉" not in text and "owner 1" not in text

    play(events(), story, size=size, client=client)


def test_highlighting_a_peer_hides_the_marks_of_a_key_until_escape() -> None:
    """Goal: after a lookup `o` marks the peer's partitions, as the legend says. Escape brings the key's marks back."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press(*asks("photos/a/b.jpg"), "enter")
        await answered(app, pilot, lambda: bool(app.query_one("#ring-rows", Rows).rows))
        text = await shown(app, pilot, "o")
        assert "peer-1 owns" in text and set(re.findall(r"peer-\d", drawn(app))) == {"peer-1"}
        text = await shown(app, pilot, "escape")
        assert "owns 2," not in text and "◉" in text

    play(events(), story, size=LARGE, client=Asked(answer()))


def test_m_pages_through_chunks_and_a_failed_refresh_shows_the_age_of_the_lookup() -> None:
    """Goal: `m` shows further chunks, and after the last ones the first again. The lookup is repeated regularly, and its age
    is shown if that fails."""
    client, clock = Asked(answer(after=3), answer(3), answer(after=3)), Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        rows = lambda: app.query_one("#ring-rows", Rows).rows  # noqa: E731
        await pilot.press(*asks("photos/a/b.jpg"), "enter")
        await answered(app, pilot, lambda: bool(rows()))
        assert "chunks 1 to 3, m shows further ones" in str(
            app.query_one("#ring-found", Static).content
        ) and "m more chunks" in screen(app)
        await pilot.press("m")
        await answered(app, pilot, lambda: rows()[-1].what == "chunk 6")
        assert "chunks 4 to 6" in screen(app) and " ago" not in screen(app)
        await pilot.press("m")
        await answered(app, pilot, lambda: rows()[-1].what == "chunk 3")
        client.answers = [Unavailable("no peer can be reached now")]
        clock.now += 5
        await answered(app, pilot, lambda: len(client.calls) == 4)
        text = screen(app)
        assert "as of 5.0 s ago" in text and "no peer can be reached now" in text and "owner 1" in text
        client.answers = [NotFound("there is no key a/b.jpg in photos")]
        clock.now += 5
        await answered(app, pilot, lambda: len(client.calls) == 5)
        text = screen(app)
        assert "there is no key a/b.jpg in photos" in text and "owner 1" not in text and "◉" not in text
        assert [after for _, _, after in client.calls] == [0, 3, 0, 0, 0]

    play(events(), story, size=(140, 40), client=client, clock=clock)


def test_each_kind_of_lookup_without_chunks_has_its_own_text() -> None:
    """Goal: a lookup of a bucket, a missing object, or an object without chunks has its own text each."""
    empty = answer(object={"size": 5, "etag": "e", "chunks": [], "next": None})

    def words(told: dict[str, Any]) -> str:
        return summary(found_of(told), unicode=True)[0]

    assert words(answer(key=None, object=None)) == "bucket photos: its first rows are in partition 1,234"
    assert "there is no such object" in words(answer(object=None))
    assert "5 B beside its metadata, no chunks" in words(empty)
    assert "a\\x1bb" in words(answer(key="a\x1bb"))
    rows = rows_of(found_of(answer(object=None)), {}, unicode=False)
    assert [row.what for row in rows] == ["owner 1", "owner 2", "owner 3"]
    assert not any(row.exists for row in rows)


@pytest.mark.slow
@given(JSON, JSON)
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
def test_an_arbitrary_answer_to_a_lookup_raises_no_error(told: Any, inner: Any) -> None:
    """Goal: no answer to a lookup makes the page fail."""
    documents = [told, {"owners": told, "object": inner}, {"object": {"chunks": told, "size": inner}}]
    documents += [{"object": {"chunks": [{"copies": told, "index": inner}], "size": 1}}]
    for document in documents:
        if isinstance(document, dict):
            found = found_of(document)
            assert summary(found, unicode=False)[0].isascii()
            assert all(row.what for row in rows_of(found, {}, unicode=True))


def test_a_recording_says_that_keys_cannot_be_looked_up() -> None:
    """Goal: in a recording the page says that keys cannot be looked up."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press(*asks("photos"), "enter")
        await answered(app, pilot, lambda: "keys cannot be looked up" in screen(app))
        assert "keys cannot be looked up" in screen(app)

    play(events(), story)


def test_the_map_appears_once_the_ring_is_known_and_stays_if_no_peer_answers() -> None:
    """Goal: before the ring is known there is no map. If no peer answers, the last map stays."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3", "n", "o", "end")
        assert "the ring is not known yet" in text and not drawn(app).strip()
        await tell(app, pilot, *events(), Event("unreachable", {"failures": [[PEERS[0], "refused"]]}))
        text = screen(app)
        assert "NO PEER ANSWERS" in text and set("12345") <= set(drawn(app))

    play(healthy_events()[:1], story)


def test_an_unchanged_map_is_neither_computed_nor_drawn_again() -> None:
    """Goal: if nothing has changed, the map of 65,536 partitions is neither computed nor drawn again."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await shown(app, pilot, "3")
        told, ring = nodes(300), wide_ring(65_536, 300)
        with (
            mock.patch("tui.partitions.ranks.ranks_of", side_effect=AssertionError),
            mock.patch.object(MapView, "lay_out") as drawn,
        ):
            await tell(app, pilot, Event("cluster", told), Event("ring", ring), Event("requests", {}))
            assert not drawn.called
        assert "healthy 65,536" in screen(app)

    partitions = {"total": 65_536, "full": 65_536, "degraded": 0, "unavailable": 0}
    play(events(nodes(300, partitions=partitions), wide_ring(65_536, 300)), story, size=(200, 60))


@pytest.mark.parametrize("name", ["drain", "killed"])
def test_the_legend_is_never_healthier_than_a_recorded_cluster_reported(name: str) -> None:
    """Goal: in recordings of a drain and of a peer's death, the legend never shows a better state than the cluster
    reported."""
    lines = (DATA / f"events-{name}.jsonl").read_text().splitlines()
    told = [Event(line["event"], line["data"]) for line in map(json.loads, lines)]
    seen = []

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("3")
        for event in told:
            app.apply_event(event)
            if (
                event.kind in ("cluster", "ring")
                and app.state.cluster is not None
                and app.state.ring is not None
            ):
                app.redraw()
                words = str(app.query_one("#ring-legend", Static).content).split()
                count = {name: int(words[words.index(name) + 1]) for name in WORDS if name in words}
                whole = app.state.cluster.record["partitions"]
                assert (
                    count["healthy"] <= (whole["full"] or 0) and count["unavailable"] == whole["unavailable"]
                )
                assert sum(count.values()) == 256
                seen.append(count)

    play([], story)
    assert seen[0]["healthy"] == seen[-1]["healthy"] == 256
    worst = seen[len(seen) // 3]
    if name == "killed":
        assert worst["degraded"] == 154
    else:
        assert worst["moving"] + worst["moved"] == 154
        assert len({count.get("moving") for count in seen}) > 8  # the number falls step by step


@pytest.mark.parametrize("state", ["draining", "drained", "leaving"])
def test_a_leaving_owner_is_shown_like_any_living_one(state: str) -> None:
    """Goal: as with any living owner, the copy of one that leaves is green, and it is said if it lacks data."""
    peers = {"1": cluster_of(cluster(nodes=[node(1, ring=state, whole=False)])).peers[0]}
    holder = {"id": "1", "name": "peer-1", "state": "alive", "holds": True}
    assert (
        LOOKUP_COLUMNS[-1].cell(LookupRow("owner 1", "owner 1", 0, None, [holder], peers, True, True))[1]
        == "green"
    )
    text = Text()
    _append_owners(text, [("1", "peer-1")], peers, 80, unicode=True)
    assert f"{state}, unconfirmed" in text.plain


@pytest.mark.parametrize("size", [(80, 24), (160, 48)])
def test_a_join_of_two_disks_is_legible_while_all_peers_catch_up(size: tuple[int, int]) -> None:
    told, ring = busy_join()
    holders = [holder(n) | {"name": f"nas-1-disk{n}"} for n in (1, 2, 3)]
    found = answer(owners=holders)
    found["object"]["chunks"][0]["copies"] = holders

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert "3 of 3 owners up, 3 unconfirmed" in text and "degraded 4,096" in text
        assert "nas-2-disk1, nas-2-disk2 take 1," in text and text.count("+2,048") == 2
        assert "more: o" not in text and "░" in drawn(app) and "--" not in drawn(app)
        assert any(line.partition("now    ")[2].count("nas-") == 3 for line in text.splitlines())
        await pilot.press(*asks("a/b"), "enter")
        await answered(app, pilot, lambda: "owner 1" in screen(app))
        assert "nas-1-disk2 (hangs at times) has it" in screen(app)
        assert "◒ nas-1-disk1 has  ◒ nas-1-disk2 has  ◒ nas-1-disk3 has" in screen(app)

    play(events(told, ring), story, size=size, client=Asked(found))


def test_a_click_in_the_footer_presses_the_key() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        footer = (await shown(app, pilot, "3")).splitlines()[-1]
        await pilot.click(Keys, offset=(footer.index("select peer"), 0))
        assert "peer-1 owns" in await shown(app, pilot)

    play(events(), story)


def test_top_imports_no_private_module_of_textual() -> None:
    files = Path(tui.__file__).parent.rglob("*.py")
    assert not [file for file in files if re.search(r"textual[\w.]*(\.| import )_", file.read_text())]


@pytest.mark.parametrize("size", [(80, 24), (160, 48)])
def test_a_planned_join_counts_as_moving_and_shows_the_copies_on_their_way(
    size: tuple[int, int],
) -> None:
    told, ring = busy_join()
    told |= {"verdict": "degraded", "redundancy": {"moving": True}}

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert all(words in text for words in ("MOVING", "moved 1,024", "moving 3,072", "degraded 0"))
        assert text.count("degraded") == 1
        assert "░" in drawn(app) and "▒" not in drawn(app)

    play(events(told, ring), story, size=size)


def test_a_joining_peer_that_was_not_heard_yet_is_not_drawn_as_a_failure() -> None:
    ring = wide_ring(
        members=4, before=wide_ring(members=3)["owners"], pending=draining(range(4096))["pending"]
    )
    told = nodes(4, verdict="degraded", redundancy={"moving": True})
    told["nodes"][3] = with_standing(node(4, "unknown", whole=False))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = await shown(app, pilot, "3")
        assert "MOVING" in text and "degraded 0" in text and "1→4" in text and "╱" not in text

    play(events(told, ring), story)
