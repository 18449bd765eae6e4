"""What an operator may do to a peer, or to the repair on all peers: one table, and the texts before and after.

Only `ask` does I/O. The dialog first shows the plan of the peer that answers, and then the result.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tui.clean import clean
from tui.fields import Json, as_int, as_mappings
from tui.model import DASH, LEAVING, Cluster, Peer, size_words, tolerance
from tui.repairing import workers

if TYPE_CHECKING:
    from peer.client import AsyncClient, AtollError

LISTED_MOST = 8
"""Most peers that are listed with what they would receive, or with why the action failed there."""
PAUSE_SAYS = "Lost and damaged copies are not replaced until you resume it, even after a restart."


@dataclass(frozen=True, slots=True)
class Action:
    """`name`: as in the API. `key`: on the keyboard. `says`: what the action does; `dead`: the same for a dead peer, if
    that differs.

    `ring`: the action changes the ring and can be planned; otherwise it is a command to the workers of repair. `typed`:
    the user must type the peer's name to confirm.
    """

    name: str
    key: str
    label: str
    says: str
    dead: str = ""
    ring: bool = True
    typed: bool = False
    in_footer: bool = True
    """Whether the footer names the key. The help screen names all."""


ACTIONS: Mapping[str, Action] = {
    action.name: action
    for action in (
        Action(
            "drain", "D", "drain",
            "It moves its data to the other peers, serves requests meanwhile, and stays a member.",
            dead="It is dead: its data is copied from replicas on other peers. It stays a member.",
        ),
        Action("undrain", "U", "undrain", "It gets its share of the data again.", in_footer=False),
        Action(
            "remove", "X", "remove",
            "It moves its data to the other peers, then leaves for good.",
            dead="It is removed at once. Its data is copied from replicas on other peers.",
            typed=True,
        ),
        Action("pause", "P", "pause repair", PAUSE_SAYS, ring=False, in_footer=False),
        Action("resume", "R", "resume repair", "Repair continues with what is waiting.", ring=False, in_footer=False),
    )
}  # fmt: skip


async def ask(client: AsyncClient, action: Action, peer: Peer | None, *, plan: bool) -> Json:
    """Request the action, and return the server's answer. Raises AtollError if the request fails.

    A change of the ring needs a `peer`, and returns before the data has moved. With `plan` it is only planned, and
    nothing changes. For any other action `plan` must be False, and `peer` None means all peers.
    """
    if action.ring:
        assert peer is not None
        return await client.change_node(peer.id, action.name, plan=plan)
    assert not plan
    return await client.command_workers(action.name, node=None if peer is None else peer.id)


def title(action: Action, peer: Peer | None) -> str:
    """The action and its target, without a question mark: "Drain peer-2"."""
    words = action.label.capitalize()
    if action.ring:
        return f"{words} {peer.name if peer is not None else DASH}"
    return f"{words} on {'all peers' if peer is None else peer.name}"


def impact(
    action: Action, peer: Peer | None, cluster: Cluster | None, repair: Json | None, plan: Json
) -> list[str]:
    """What the action would do, line by line. `repair` is the answer of GET /v1/cluster/workers. `plan` is the server's
    plan of a change of the ring, and empty for other actions."""
    if not action.ring:
        return [action.says, *_waiting(repair, peer)]
    dead = peer is not None and peer.state in ("dead", "left")
    lines = [action.dead if dead and action.dead else action.says, "", *_moves(plan, cluster)]
    if cluster is None:
        return lines
    tolerated = tolerance(cluster.tolerates, cluster.verdict, subject="it ")
    lines += ["", f"Now {cluster.look.word.lower()}; {tolerated}."]
    if action.name in ("drain", "remove") and peer is not None:
        lines += _afterwards(cluster, peer)
    return lines


def _moves(plan: Json, cluster: Cluster | None) -> list[str]:
    """How much the plan moves, and which peers would receive the most."""
    copies = _count(plan, "copies")
    if not copies:
        return ["Nothing has to move."]
    lines = [
        f"{_count(plan, 'partitions'):,} partitions get a new owner: {copies:,} copies, about"
        f" {size_words(_count(plan, 'bytes'))}, are made."
    ]
    gains = sorted(as_mappings(plan.get("nodes")), key=lambda node: -_count(node, "bytes"))
    known = {peer.id: peer for peer in cluster.peers} if cluster is not None else {}
    for node in gains[:LISTED_MOST]:
        size = _count(node, "bytes")
        line = f"  {clean(str(node.get('name')))}: {_count(node, 'copies'):,} copies, {size_words(size)}"
        lines.append(line + _fuller(known.get(str(node.get("id"))), size))
    if len(gains) > LISTED_MOST:
        lines.append(f"  and {len(gains) - LISTED_MOST} more peers")
    return lines


def _fuller(peer: Peer | None, more: int) -> str:
    """How full the peer would be with `more` bytes, in brackets; "" if its use or capacity is not known."""
    if peer is None or peer.used_bytes is None or not peer.capacity_bytes:
        return ""
    return f" (then {(peer.used_bytes + more) / peer.capacity_bytes * 100:.0f} % full)"


def _afterwards(cluster: Cluster, peer: Peer) -> list[str]:
    """One line on the cluster without `peer`: how many peers remain, how many copies they keep, and how many of these
    may fail without losing the majority. Empty if the number of replicas is not known.

    Peers that are dead, left, unknown or in a state of LEAVING do not count as remaining.
    """
    staying = [
        one
        for one in cluster.peers
        if one.id != peer.id and one.state not in ("dead", "left", "unknown", *LEAVING)
    ]
    if cluster.replicas is None:
        return []
    copies = min(cluster.replicas, len(staying))
    some = "1 peer keeps" if len(staying) == 1 else f"{len(staying):,} peers keep"
    many = "1 copy" if copies == 1 else f"{copies} copies"
    return [f"Afterwards {some} {many} of everything, of which {max(0, (copies - 1) // 2)} may fail."]


def _waiting(repair: Json | None, peer: Peer | None) -> list[str]:
    """One line: how many items wait for repair on `peer` (None: on all), and how many workers are paused. Empty if no
    worker is known."""
    mine = workers(repair, None if peer is None else peer.id)
    if not mine:
        return []
    queued = sum(_count(one, "queue") for one in mine)
    paused = sum(one.get("state") == "paused" for one in mine)
    return [f"{queued:,} items wait now; {paused} of {len(mine)} workers are paused."]


def refusal(action: Action, peer: Peer | None, error: AtollError) -> str:
    """The error's message, escaped, without the prefix that the client adds. That prefix is "drain ID: " for a change
    of the ring, and "pause all: " for a command to the workers (all workers, even of one peer)."""
    subject = peer.id if action.ring and peer is not None else "all"
    return clean(str(error).removeprefix(f"{action.name} {subject}: "))


def outcome(action: Action, peer: Peer | None, answer: Json) -> tuple[str, str]:
    """The result as a sentence, and its level in the journal. It names at most LISTED_MOST peers on which the action
    failed."""
    words = title(action, peer)
    if action.ring:
        copies = _count(answer, "copies")
        moving = f": about {size_words(_count(answer, 'bytes'))} move now" if copies else ""
        return f"{words}: accepted{moving}", "good"
    failed = _failures(answer)
    if failed:
        return f"{words}: done, but not on {'; '.join(failed[:LISTED_MOST])}", "error"
    return f"{words}: done", "good"


def _failures(answer: Json) -> Sequence[str]:
    """The peers on which the action failed, each with the reason."""
    return [clean(f"{one.get('node')}: {one.get('message')}") for one in as_mappings(answer.get("failed"))]


def _count(answer: Json, name: str) -> int:
    """The integer in the field `name`; 0 if it is missing or no number."""
    return as_int(answer.get(name)) or 0
