"""The terminal UI's data agrees with the API's answers, and never shows a better state."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.terminal.canned import JSON, cluster, degraded, node, ring
from tui import reading
from tui.dashboard.circle import Arc, draw, texture_of
from tui.dashboard.reasons import reason_lines
from tui.dashboard.ringview import health_around
from tui.members.peers import PEER_COLUMNS, PeerRow, last_seen
from tui.model import (
    Cluster,
    age_words,
    cluster_of,
    headline,
    share_words,
    shares,
    size_words,
)
from tui.partitions.ranks import (
    CLASSES,
    parse_ring,
    pending_in,
    ranks_of,
    standing_of,
    with_pending,
)
from tui.state import State
from tui.widgets.rows import fitting


def test_verdict_tolerance_epoch_and_peers_are_read_from_a_healthy_cluster() -> None:
    """Goal: verdict, tolerated failures, epoch and peers of a healthy cluster are taken over."""
    seen = cluster_of(cluster())
    assert headline(seen) == "HEALTHY  tolerates 1 failure now"
    assert (seen.epoch, seen.record["replicas"]) == ((1, 3), 3)
    assert [(peer.label, peer.name, peer.look.word) for peer in seen.peers] == [
        ("1", "peer-1", "alive"),
        ("2", "peer-2", "alive"),
        ("3", "peer-3", "alive"),
    ]
    assert seen.peers[0].node["self"] and last_seen(PeerRow(seen.peers[0], True, 0.0))[0] == "itself"


def test_degraded_cluster_gives_reasons() -> None:
    """Goal: a dead peer is marked, and the API's reason is shown with its code."""
    seen = cluster_of(degraded())
    first, _ = reason_lines(State(cluster=seen), 80, unicode=True)[0]
    assert first == "  peer-2 is dead: 4,096 partitions lack a copy (PeerDead)"
    assert [peer.look.word for peer in seen.peers] == ["alive", "dead", "alive"]
    assert seen.peers[1].node["used_bytes"] is None


def test_a_living_peer_that_drains_has_the_state_draining() -> None:
    """Goal: a living peer that drains has the state "draining"."""
    assert cluster_of(cluster(nodes=[node(1, ring="draining")])).peers[0].look.word == "draining"


def test_peers_are_sorted_numerically_by_name() -> None:
    """Goal: peers are sorted by number, so that peer-10 comes after peer-9."""
    names = [peer.name for peer in cluster_of(cluster(nodes=[node(n) for n in (10, 2, 9, 1)])).peers]
    assert names == ["peer-1", "peer-2", "peer-9", "peer-10"]


def test_a_peer_on_an_older_epoch_is_marked_as_behind() -> None:
    """Goal: a peer on an older epoch is marked."""
    peers = cluster_of(cluster(nodes=[node(1), node(2, epoch=[1, 2])])).peers
    assert [peer.behind for peer in peers] == [False, True]


def test_missing_values_are_unknown_rather_than_healthy_or_zero() -> None:
    """Goal: missing or unknown values are shown as unknown, not as healthy or zero."""
    seen = cluster_of({})
    assert (seen.look.word, seen.record.get("tolerates"), seen.record.get("replicas"), seen.peers) == (
        "UNKNOWN",
        None,
        None,
        (),
    )
    assert (seen.summary["title"], seen.summary["answers"]) == ("", [])
    bare = cluster_of({"nodes": [{"name": "x"}], "verdict": "splendid"})
    assert (
        bare.look.word == "UNKNOWN"
        and bare.peers[0].look.word == "unknown"
        and bare.peers[0].standing["down"]
    )
    assert not {"used_bytes", "share"} & bare.peers[0].node.keys()


@given(
    st.dictionaries(
        st.sampled_from(
            ["verdict", "reasons", "tolerates", "epoch", "peer", "partitions", "nodes", "replicas", "summary"]
        ),
        JSON,
    )
)
@settings(max_examples=60, deadline=None)
def test_arbitrary_json_raises_no_error(document: dict[str, Any]) -> None:
    """Goal: no JSON that a peer sends raises an error."""
    assert isinstance(cluster_of(document), Cluster)


@pytest.mark.parametrize(
    ("failures", "verdict", "words"),
    [
        (2, "healthy", "tolerates 2 failures now"),
        (0, "degraded", "tolerates no further failure now"),
        (0, "unavailable", "tolerates no further failure now"),
    ],
)
def test_the_text_gives_the_tolerated_failures(failures: int, verdict: str, words: str) -> None:
    """Goal: the text says how many failures are tolerated."""
    assert headline(cluster_of(cluster(tolerates=failures, verdict=verdict))) == f"{verdict.upper()}  {words}"


def test_shares_sum_to_one() -> None:
    """Goal: the arcs of the ring fill the circle, and peers without partitions have none."""
    peers = cluster_of(cluster(nodes=[node(1, share=0.2), node(2, share=0.6), node(3, share=0)])).peers
    assert [(peer.name, round(share, 6)) for peer, share in shares(peers)] == [
        ("peer-1", 0.25),
        ("peer-2", 0.75),
    ]


def test_each_section_of_the_ring_has_the_state_of_its_worst_partition() -> None:
    """Goal: each section of the ring has the state of its worst partition."""

    def around(table: dict[str, Any], slots: int, **changes: Any) -> list[str]:
        read = parse_ring(reading.ring(table))
        ranks = with_pending(
            ranks_of(read, standing_of(cluster_of(cluster(**changes)).record["nodes"])),
            pending_in(table, read.partitions),
        )
        return health_around(ranks, slots)

    assert around(ring(), 4) == ["full"] * 4
    assert around(ring(), 4, nodes=[node(1), node(2, "dead"), node(3)]) == ["degraded"] * 4
    assert around(ring(), 4, nodes=[node(1), node(2, whole=False), node(3)]) == ["degraded"] * 4
    assert around(ring(), 4, nodes=[node(1), node(2, "dead"), node(3, "dead")]) == ["unavailable"] * 4
    for state in ("draining", "drained", "leaving"):
        assert around(ring(), 4, nodes=[node(1), node(2, ring=state), node(3)]) == ["full"] * 4
    assert around({}, 3) == ["unknown"] * 3
    assert around(ring() | {"owners": [[0, 1, 9]]}, 2) == ["unknown"] * 2
    assert around(ring() | {"pending": "AQA="}, 4) == ["moving", "full", "full", "full"]
    assert len(around(ring(), 240)) == 240


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (size_words(None), "-"),
        (size_words(0), "0 B"),
        (size_words(1023), "1.0 KiB"),
        (size_words(1536), "1.5 KiB"),
        (size_words(10**9), "954 MiB"),
        (size_words(1 << 50), "1.0 PiB"),
        (age_words(None), "-"),
        (age_words(0.42), "0.4 s"),
        (age_words(75), "75 s"),
        (age_words(600), "10 min"),
        (age_words(3 * 86400), "3 d"),
        (share_words(1 / 3), "33.3 %"),
    ],
)
def test_sizes_ages_and_shares_are_shortened_with_the_right_unit(words: str, expected: str) -> None:
    """Goal: sizes, ages and shares are shortened with the right unit."""
    assert words == expected


def test_the_circle_has_a_colour_for_every_class_and_is_solid_where_all_copies_are_there() -> None:
    """Goal: as the help says, the thin circle is dotted only where a copy is missing or on its way."""
    drawn = {
        name: [cell for row in draw(30, 15, [], [name], [], braille=True) for cell in row] for name in CLASSES
    }
    assert all(cell.colour for cells in drawn.values() for cell in cells if cell.char != " ")
    dots = {name: [cell.char for cell in cells] for name, cells in drawn.items()}
    assert dots["moved"] == dots["full"] != dots["moving"]


@pytest.mark.parametrize("braille", [True, False])
def test_ring_drawing_shows_state_without_colour(braille: bool) -> None:
    """Goal: arcs of dead and living peers use different characters."""
    arcs = [Arc("1", "", 0.5, texture_of("alive")), Arc("2", "", 0.5, texture_of("dead"))]
    cells = draw(30, 15, arcs, ["full"] * 60, ["1 of 2"], braille=braille)
    assert [len(row) for row in cells] == [30] * 15
    text = "\n".join("".join(cell.char for cell in row) for row in cells)
    assert "1 of 2" in text and "1" in text
    right = sum(cell.char not in " ." for row in cells for cell in row[15:])
    if braille:
        assert "2" in text and "⣿" in text
        # Hollow: the dead half has far fewer dots than the solid one.
        dots = [
            sum((ord(c.char) - 0x2800).bit_count() for c in row if ord(c.char) >= 0x2800) for row in cells
        ]
        left_dots = sum(
            (ord(cell.char) - 0x2800).bit_count()
            for row in cells
            for cell in row[:15]
            if ord(cell.char) >= 0x2800
        )
        assert left_dots < (sum(dots) - left_dots) * 0.75
    else:
        assert text.isascii() and "x" in text and right


@given(
    st.integers(0, 60),
    st.integers(0, 30),
    st.lists(st.floats(0.01, 1), max_size=12),
    st.lists(st.sampled_from(["full", "degraded", "unavailable", "unknown"]), max_size=40),
    st.booleans(),
)
@settings(max_examples=25, deadline=None)
def test_the_ring_drawing_has_the_requested_size_for_any_input(
    width: int, height: int, sizes: list[float], health: list[str], braille: bool
) -> None:
    """Goal: the drawing has the requested size for any input."""
    total = sum(sizes) or 1.0
    arcs = [Arc(str(i % 10), "red", size / total) for i, size in enumerate(sizes)]
    cells = draw(width, height, arcs, health, ["x" * 80], braille=braille)
    assert len(cells) == height and all(len(row) == width for row in cells)


@pytest.mark.parametrize("width", [20, 40, 60, 78, 100, 160])
def test_columns_fit_every_width_and_the_essential_ones_always_stay(width: int) -> None:
    """Goal: at every width the columns fit. Number, name and state are always shown."""
    chosen = fitting(PEER_COLUMNS, width)
    always = [column for column in PEER_COLUMNS if column.keep == 0]
    assert all(column in [one for one, _ in chosen] for column in always)
    assert sum(room + 1 for _, room in chosen) - 1 <= width or [one for one, _ in chosen] == always


def test_an_80_column_table_shows_zone_use_share_age_incarnation_and_version() -> None:
    """Goal: at 80 columns the table shows zone, use, share, age, incarnation and version."""
    titles = {column.title for column, _ in fitting(PEER_COLUMNS, 78)}
    assert {"#", "peer", "state", "zone", "used/free", "share", "last seen", "version"} <= titles


def test_a_number_that_no_float_can_hold_is_unknown() -> None:
    told = cluster_of({"replicas": float("inf"), "nodes": [{"share": 10**400}]})
    assert (told.record.get("replicas"), told.peers[0].node.get("share")) == (None, None)
