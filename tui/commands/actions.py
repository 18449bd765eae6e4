"""What an operator may do to a peer, or to the repair on all peers: one table, and the texts before and after.

Only `ask` does I/O. The dialog first shows the plan of the peer that answers, and then the result.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from peer.status.capacity import plans
from tui import reading
from tui.background.workers import of_peer
from tui.clean import clean
from tui.model import DASH, Cluster, Peer, size_words

if TYPE_CHECKING:
    from peer.client import AsyncClient, AtollError
    from peer.reports.records import Gain, RingChange, Workers

LISTED_MOST = 8
"""Most peers that are listed with what they would receive, or with why the action failed there."""
PAUSE_SAYS = "Lost and damaged copies are not replaced until you resume it, even after a restart."


@dataclass(frozen=True, slots=True)
class Action:
    """`name`: as in the API. `key`: on the keyboard. `says`: what the action does; `dead`: the same for a dead peer, if
    that differs, with a place for how its data is restored.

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
            dead="It is dead: its data is {restored} other peers. It stays a member.",
        ),
        Action("undrain", "U", "undrain", "It gets its share of the data again.", in_footer=False),
        Action(
            "remove", "X", "remove",
            "It moves its data to the other peers, then leaves for good.",
            dead="It is removed at once. Its data is {restored} other peers.",
            typed=True,
        ),
        Action("pause", "P", "pause repair", PAUSE_SAYS, ring=False, in_footer=False),
        Action("resume", "R", "resume repair", "Repair continues with what is waiting.", ring=False, in_footer=False),
    )
}  # fmt: skip


async def ask(client: AsyncClient, action: Action, peer: Peer | None, *, plan: bool) -> object:
    """Request the action, and return the server's answer. Raises AtollError if the request fails.

    A change of the ring needs a `peer`, and returns before the data has moved. With `plan` it is only planned, and
    nothing changes. For any other action `plan` must be False, and `peer` None means all peers.
    """
    if action.ring:
        assert peer is not None
        return await client.change_node(peer.id, action.name, plan=plan)
    assert not plan
    if peer is not None and peer.members:
        answers = [await client.command_workers(action.name, node=one.id) for one in peer.members]
        return {"workers": [], "failed": [one for answer in answers for one in answer.get("failed", ())]}
    return await client.command_workers(action.name, node=None if peer is None else peer.id)


def title(action: Action, peer: Peer | None) -> str:
    """The action and its target, without a question mark: "Drain peer-2"."""
    words = action.label.capitalize()
    if peer is not None and peer.members:
        return f"{words} {'' if action.ring else 'on '}the machine {peer.name}"
    if action.ring:
        return f"{words} {peer.name if peer is not None else DASH}"
    return f"{words} on {'all peers' if peer is None else peer.name}"


def impact(
    action: Action, peer: Peer | None, cluster: Cluster | None, repair: Workers | None, answer: object
) -> list[str]:
    """What the action would do, line by line. `answer` is the server's plan of a change of the ring."""
    if not action.ring:
        return [action.says, *_waiting(repair, peer)]
    nodes = [one.node for one in cluster.peers] if cluster is not None else []
    replicas = cluster.told.get("replicas") if cluster is not None else None
    leaves = peer is not None and action.name in ("drain", "remove")
    leaving = [one.id for one in peer.members or (peer,)] if peer is not None and leaves else []
    plan = plans.with_assessment(reading.change(answer), nodes, replicas, leaving)
    dead = peer is not None and peer.standing["down"]
    restored = (
        "rebuilt from" if cluster is not None and "coding" in cluster.told else "copied from replicas on"
    )
    says = action.dead.format(restored=restored) if dead and action.dead else action.says
    lines = [says, "", *_moves(plan)]
    if overfull := plan["outlook"]["overfull"]:
        lines.append(clean(overfull))
    if cluster is not None:
        lines += ["", f"Now {cluster.look.word.lower()}: {cluster.summary['tolerance']}."]
    if afterwards := plan["outlook"]["afterwards"]:
        lines.append(afterwards)
    if (before := plan["outlook"].get("before")) and (after := plan["outlook"].get("after")):
        lines.append(
            f"Usable space goes from {size_words(before.get('usable_bytes'))} to {size_words(after.get('usable_bytes'))}."
        )
    return lines


def _moves(plan: RingChange) -> list[str]:
    """How much the plan moves, and which peers would receive the most."""
    if not (plan.get("copies") or plan.get("fragments")):
        return ["Nothing has to move."]
    keeper = "owner or holder" if "fragments" in plan else "owner"
    lines = [
        f"{plan.get('partitions', 0):,} partitions get a new {keeper}: {_gained(plan)}, about"
        f" {size_words(plan.get('bytes'))}, are made."
    ]
    gains = sorted(plan["nodes"], key=lambda gain: -gain.get("bytes", 0))
    for gain in gains[:LISTED_MOST]:
        part = plan["outlook"]["fills"].get(gain["id"])
        then = "" if part is None else f" (then {part * 100:.0f} % full)"
        lines.append(f"  {clean(gain['name'])}: {_gained(gain)}, {size_words(gain.get('bytes'))}{then}")
    if len(gains) > LISTED_MOST:
        lines.append(f"  and {len(gains) - LISTED_MOST} more peers")
    return lines


def _gained(gain: Gain | RingChange) -> str:
    fragments = f" and {gain['fragments']:,} fragments" if "fragments" in gain else ""
    return f"{gain.get('copies', 0):,} copies{fragments}"


def _waiting(repair: Workers | None, peer: Peer | None) -> list[str]:
    """One line: how many items wait for repair on `peer` (None: on all), and how many workers are paused. Empty if no
    worker is known."""
    ids = [None] if peer is None else [one.id for one in peer.members or (peer,)]
    mine = [worker for one in ids for worker in of_peer(repair, one)]
    if not mine:
        return []
    queued = sum(one.get("queue", 0) for one in mine)
    paused = sum(one["state"] == "paused" for one in mine)
    return [f"{queued:,} items wait now; {paused} of {len(mine)} workers are paused."]


def refusal(action: Action, peer: Peer | None, error: AtollError) -> str:
    """The error's message, escaped, without the prefix that the client adds. That prefix is "drain ID: " for a change
    of the ring, and "pause all: " for a command to the workers (all workers, even of one peer)."""
    subject = peer.id if action.ring and peer is not None else "all"
    return clean(str(error).removeprefix(f"{action.name} {subject}: "))


def outcome(action: Action, peer: Peer | None, answer: object) -> tuple[str, str]:
    """The result as a sentence, and its level in the journal. It names at most LISTED_MOST peers on which the action
    failed."""
    words = title(action, peer)
    if action.ring:
        change = reading.change(answer)
        moving = (
            f": about {size_words(change.get('bytes'))} move now"
            if change.get("copies") or change.get("fragments")
            else ""
        )
        return f"{words}: accepted{moving}", "good"
    if failed := [f"{one['node']}: {one['message']}" for one in reading.workers(answer)["failed"]]:
        return f"{words}: done, but not on {clean('; '.join(failed[:LISTED_MOST]))}", "error"
    return f"{words}: done", "good"
