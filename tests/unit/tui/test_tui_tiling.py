"""The overview's panels cover any terminal, and the important ones give way last."""

from itertools import combinations

from hypothesis import example, given
from hypothesis import strategies as st
from textual.geometry import Size

from tui.dashboard.circle import Arc, draw
from tui.dashboard.tiling import Frame, Needs, frame_for, inside, tile
from tui.widgets.spark import graph

NEEDS = st.builds(
    Needs, st.integers(1, 30), st.integers(2, 301), st.integers(0, 6), st.just(0) | st.integers(1, 30)
)


def tiled(size: Size, needs: Needs):
    frame = frame_for(size, peers=needs.peers - 1, address_rows=needs.addresses)
    return frame, tile(size, frame, needs)


@given(st.integers(1, 400), st.integers(1, 150), NEEDS)
def test_the_panels_cover_the_page_without_gap_or_overlap(width: int, height: int, needs: Needs) -> None:
    size = Size(width, height)
    regions = tiled(size, needs)[1].values()
    assert all(size.region.contains_region(region) for region in regions)
    assert not any(first.overlaps(second) for first, second in combinations(regions, 2))
    assert sum(region.area for region in regions) == size.area


@given(st.integers(80, 200), st.integers(21, 57), NEEDS)
@example(80, 21, Needs(health=6, peers=7, storage=0, addresses=0))
def test_from_80_by_24_on_health_ring_peers_and_self_healing_stay(
    width: int, height: int, needs: Needs
) -> None:
    frame, regions = tiled(Size(width, height), needs)
    rows = {name: inside(region.size, frame).height for name, region in regions.items()}
    health_rows = 8 if height >= 26 else 5  # in a small terminal, more peers come before more sentences
    assert rows["health"] >= min(needs.health, health_rows) and rows["healing"] == 4 and rows["events"] >= 1
    assert rows["peers"] >= min(needs.peers, 4) and rows["ring"] >= 5
    assert ("addresses" in rows) == bool(needs.addresses)


def test_the_circle_the_graphs_and_the_events_grow_with_the_terminal() -> None:
    needs = Needs(health=5, peers=4, storage=4, addresses=0)
    (_, small), (frame, large) = (tiled(size, needs) for size in (Size(100, 29), Size(200, 57)))
    assert frame is Frame.BOX
    assert all(large[name].height >= 2 * small[name].height for name in ("ring", "traffic", "events"))


def test_a_graph_fills_its_height_at_the_peak_and_tells_zero_from_little_and_from_unknown() -> None:
    assert graph([None, 0, 0.01, 4, 8], 6, 2, unicode=True) == ["     █", "  ▁▂██"]


@given(
    st.integers(0, 70),
    st.integers(0, 25),
    st.lists(st.integers(1, 20), min_size=1, max_size=14),
    st.booleans(),
)
def test_names_never_change_the_size_of_the_ring(
    width: int, height: int, weights: list[int], braille: bool
) -> None:
    arcs = [Arc("1", "", weight / sum(weights), name="n" * weight) for weight in weights]
    assert [len(row) for row in draw(width, height, arcs, [], [], braille=braille)] == [width] * height
