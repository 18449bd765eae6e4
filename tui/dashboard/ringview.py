"""The widget that draws the ring on the overview, fitted to its size."""

from itertools import groupby, pairwise

from rich.text import Text
from textual.widget import Widget

from tui.clean import clean
from tui.dashboard.circle import Arc, Drawing, draw, texture_of
from tui.model import shares
from tui.partitions.ranks import CLASSES, class_of
from tui.state import State

HEALTH_SLOTS = 240  # more than the circle has dots at any usual size


class RingView(Widget):
    """The band of the peers' arcs around the circle of partitions. Empty until the cluster is known."""

    unicode = True

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self._arcs: list[Arc] = []
        self._health: list[str] = []
        self._middle: list[str] = []
        self._stale = False
        self._drawn: tuple[object, ...] = ()

    def show(self, state: State) -> None:
        drawn = (state.changed.get("cluster"), state.changed.get("ring"), state.stale)
        if drawn == self._drawn:
            return
        self._drawn, self._stale = drawn, state.stale
        if (cluster := state.cluster) is not None:
            self._arcs = [
                Arc(
                    peer.label,
                    peer.look.colour if peer.standing["down"] else peer.colour,
                    share,
                    texture_of(peer.node["state"]),
                    clean(peer.name, unicode=False),  # one cell for each character
                )
                for peer, share in shares(cluster.peers)
            ]
            self._health = health_around(state.ranking().ranks, HEALTH_SLOTS) if state.ring else []
            serving = sum(
                peer.node["state"] == "alive" and not peer.standing["down"] for peer in cluster.peers
            )
            self._middle = [f"{serving} of {len(cluster.peers)}", "alive"]
        self.refresh()

    def render(self) -> Text:
        width, height = self.size
        return drawing_text(
            draw(width, height, self._arcs, self._health, self._middle, braille=self.unicode), dim=self._stale
        )


def health_around(ranks: bytes, slots: int) -> list[str]:
    """The class of the worst partition in each of `slots` equal parts of the ring, clockwise."""
    if not ranks:
        return ["unknown"] * slots
    starts = [slot * len(ranks) // slots for slot in range(slots + 1)]
    return [CLASSES[class_of(max(ranks[first : max(last, first + 1)]))] for first, last in pairwise(starts)]


def drawing_text(drawing: Drawing, *, dim: bool) -> Text:
    text = Text(no_wrap=True, end="")
    for number, row in enumerate(drawing):
        if number:
            text.append("\n")
        for colour, run in groupby(row, key=lambda cell: cell.colour):
            text.append("".join(cell.char for cell in run), style=f"{'dim ' * dim}{colour}".strip() or None)
    return text
