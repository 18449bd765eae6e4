"""Divides the overview's room among its panels. Pure.

The panels cover the page without gap or overlap. A large terminal has the arrangement on the right:

    health                       health
    ring    | peers              ring    | peers
    ring    | healing            ring    | healing
    storage | traffic            ring    | traffic
    addresses                    storage | traffic
    events                       addresses
                                 events
"""

from dataclasses import dataclass
from enum import IntEnum

from textual.geometry import Region, Size

MIN_PEER_ROWS = 4
"""The heading and three peers."""
MORE_PEER_ROWS = 7
BRIEF_HEALTH_ROWS = 5
"""Enough for a fault, its effect and its remedy."""
HEALING_ROWS = 4
MIN_TRAFFIC_ROWS, TRAFFIC_ROWS = 3, 4
MAX_SMALL_TRAFFIC_ROWS = 11
MIN_EVENT_ROWS = 3
USUAL_ROWS = 8
"""What health, healing and one event need in a healthy cluster."""
FAULT_ROWS = 4
"""What the health of a cluster with a dead peer needs beyond that."""
MIN_HEALING_HEIGHT = 17
"""On a lower page, self-healing gets only the rows that health and addresses leave."""
MIN_RING = Size(76, 5)
"""The page's width and the ring's height below which there is no ring."""
MIN_PEERS_WIDTH = 60
FULL_PEERS_WIDTH = 76
NAMES_WIDTH = 16
"""Room for a peer's name on each side of the circle."""
LARGE = Size(130, 37)


class Frame(IntEnum):
    """What surrounds a panel. The value is the number of rows that it takes."""

    NONE = 0
    RULE = 1
    BOX = 2


@dataclass(frozen=True, slots=True)
class Needs:
    """The rows that these panels could fill, without frames. `addresses` is 0 except under `atoll dev`."""

    health: int
    peers: int
    storage: int
    addresses: int


def frame_for(size: Size, *, peers: int, address_rows: int) -> Frame:
    """Frames give way before any content does. Health plays no part, so that they do not change when a peer dies."""
    panels = 5 if address_rows else 4
    spare = size.height - USUAL_ROWS - address_rows - min(peers + 1, MORE_PEER_ROWS)
    if spare >= (panels + 1) * Frame.BOX + MIN_TRAFFIC_ROWS + FAULT_ROWS:
        return Frame.BOX
    return Frame.RULE if spare >= panels * Frame.RULE else Frame.NONE


def inside(size: Size, frame: Frame) -> Size:
    """The room for text in a panel of this size, which has a blank column on each side."""
    sides = 4 if frame is Frame.BOX else 2
    return Size(max(0, size.width - sides), max(0, size.height - frame))


def is_large(size: Size) -> bool:
    return size.width >= LARGE.width and size.height >= LARGE.height


def tile(size: Size, frame: Frame, needs: Needs) -> dict[str, Region]:
    """The region of each panel, with its frame. Panels for which there is no room are absent."""
    rows = _heights(size, frame, needs)
    health, middle, addresses, events = _stack(
        size.region,
        rows["health"],
        rows["peers"] + rows["healing"] + rows["traffic"],
        rows["addresses"],
    )
    if is_large(size) and rows["traffic"]:
        left, right = middle.split_vertical(size.width * 3 // 10 + 8)
        ring, storage = _stack(left, left.height - min(needs.storage + frame, left.height // 2))
        peers, healing, traffic = _stack(right, rows["peers"], rows["healing"])
    else:
        upper, lower = _stack(middle, rows["peers"] + rows["healing"])
        ring, right = upper.split_vertical(_ring_width(upper.size, frame))
        peers, healing = _stack(right, rows["peers"])
        storage, traffic = lower.split_vertical(size.width // 2)
    regions = {
        "health": health,
        "ring": ring,
        "peers": peers,
        "healing": healing,
        "storage": storage,
        "traffic": traffic,
        "addresses": addresses,
        "events": events,
    }
    return {name: region for name, region in regions.items() if region.area}


def _heights(size: Size, frame: Frame, needs: Needs) -> dict[str, int]:
    """Hand out the rows, the most important ones first."""
    heights = dict.fromkeys(("health", "peers", "healing", "traffic", "addresses", "events"), 0)

    def spare() -> int:
        return size.height - sum(heights.values())

    def grow(panel: str, rows: int, *, at_least: int = 1) -> None:
        """Let the panel have `rows` inside its frame, or as many as are left if that is `at_least`."""
        height = min(rows + frame, heights[panel] + spare())
        if height >= at_least + frame:
            heights[panel] = max(heights[panel], height)

    has_figures = size.width >= MIN_RING.width
    grow("peers", min(needs.peers, MIN_PEER_ROWS))
    grow("events", 1)
    grow("addresses", min(needs.addresses, 1))
    if size.height >= MIN_HEALING_HEIGHT:
        grow("healing", HEALING_ROWS, at_least=HEALING_ROWS)
    grow("health", min(needs.health, BRIEF_HEALTH_ROWS))
    grow("peers", min(needs.peers, MORE_PEER_ROWS))
    grow("health", needs.health)
    if needs.addresses:
        grow("peers", min(needs.peers, size.height // 2))
    grow("addresses", needs.addresses)
    grow("healing", HEALING_ROWS, at_least=HEALING_ROWS)
    if has_figures:
        grow("traffic", TRAFFIC_ROWS, at_least=MIN_TRAFFIC_ROWS)
    grow("events", MIN_EVENT_ROWS)
    grow("peers", min(needs.peers, size.height // 2))
    if heights["traffic"]:
        share = heights["traffic"] - frame + spare() * 2 // 3
        grow("traffic", share if is_large(size) else min(share, MAX_SMALL_TRAFFIC_ROWS))
    heights["events"] += spare()
    return heights


def _ring_width(beside: Size, frame: Frame) -> int:
    """As wide as a circle of that height, and its names, as far as the table of peers can spare it."""
    rows = beside.height - frame
    if beside.width < MIN_RING.width or rows < MIN_RING.height:
        return 0
    circle = 2 * rows + 4
    if circle + NAMES_WIDTH + FULL_PEERS_WIDTH <= beside.width:
        return circle + NAMES_WIDTH
    return min(circle, beside.width - MIN_PEERS_WIDTH)


def _stack(region: Region, *heights: int) -> list[Region]:
    """Cut parts of these heights off the top. The last part is what remains."""
    parts = []
    for height in heights:
        part, region = region.split_horizontal(height)
        parts.append(part)
    return [*parts, region]
