"""What an operator may do to a peer, or to the repair on all peers: one table, and the texts before and after.

Only `ask` does I/O. The dialog first shows the plan of the peer that answers, and then the result.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tui import reading
from tui.background.workers import of_peer
from tui.clean import clean
from tui.model import DASH, Cluster, Peer, size_words

if TYPE_CHECKING:
    from atoll.client import AsyncClient, AtollError
    from peer.base.reports.records import Gain, RingChange, Workers

MAX_LISTED = 8
"""How many peers are listed with what they would receive, or with why the action failed there."""
PAUSE_EFFECT = "Lost and damaged copies are not replaced until you resume it, even after a restart."


@dataclass(frozen=True, slots=True)
class Action:
    """`name` is the API's. `dead` replaces `description` for a dead peer, and has a placeholder for how data is restored.

    `ring`: the action changes the ring and can be planned; otherwise it is a command to the workers of repair. `typed`:
    the user must type the peer's name to confirm.
    """

    name: str
    key: str
    label: str
    description: str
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
        Action("pause", "P", "pause repair", PAUSE_EFFECT, ring=False, in_footer=False),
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
        answers = [await client.command_workers(action.name, node=member.id) for member in peer.members]
        return {"workers": [], "failed": [row for answer in answers for row in answer.get("failed", ())]}
    return await client.command_workers(action.name, node=None if peer is None else peer.id)


def title(action: Action, peer: Peer | None) -> str:
    """The action and its target, without a question mark: "Drain peer-2"."""
    label = action.label.capitalize()
    if peer is not None and peer.members:
        return f"{label} {'' if action.ring else 'on '}the machine {peer.name}"
    if action.ring:
        return f"{label} {peer.name if peer is not None else DASH}"
    return f"{label} on {'all peers' if peer is None else peer.name}"


def impact(
    action: Action, peer: Peer | None, cluster: Cluster | None, repair: Workers | None, answer: object
) -> list[str]:
    """What the action would do, line by line. `answer` is the server's plan of a change of the ring."""
    if not action.ring:
        return [action.description, *_waiting(repair, peer)]
    plan = reading.change(answer)
    dead = peer is not None and peer.standing["down"]
    restored = (
        "rebuilt from" if cluster is not None and "coding" in cluster.record else "copied from replicas on"
    )
    effect = action.dead.format(restored=restored) if dead and action.dead else action.description
    lines = [effect, "", *_moves(plan)]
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
    size = f", about {size_words(plan['bytes'])}," if plan.get("bytes") else ""
    lines = [f"{plan.get('partitions', 0):,} partitions get a new {keeper}: {_gained(plan)}{size} are made."]
    gains = sorted(plan["nodes"], key=lambda gain: -gain.get("bytes", 0))
    for gain in gains[:MAX_LISTED]:
        part = plan["outlook"]["fills"].get(gain["id"])
        then = "" if part is None else f" (then {part * 100:.0f} % full)"
        lines.append(f"  {clean(gain['name'])}: {_gained(gain)}, {size_words(gain.get('bytes'))}{then}")
    if len(gains) > MAX_LISTED:
        lines.append(f"  and {len(gains) - MAX_LISTED} more peers")
    return lines


def _gained(gain: Gain | RingChange) -> str:
    fragments = f" and {gain['fragments']:,} fragments" if "fragments" in gain else ""
    return f"{gain.get('copies', 0):,} copies{fragments}"


def _waiting(repair: Workers | None, peer: Peer | None) -> list[str]:
    """A line on the repair queue and the paused workers of `peer` (None: of all peers); empty if no worker is known."""
    ids = [None] if peer is None else [member.id for member in peer.members or (peer,)]
    reports = [worker for peer_id in ids for worker in of_peer(repair, peer_id)]
    if not reports:
        return []
    queued = sum(report.get("queue", 0) for report in reports)
    paused = sum(report["state"] == "paused" for report in reports)
    return [f"{queued:,} items wait now; {paused} of {len(reports)} workers are paused."]


def refusal(action: Action, peer: Peer | None, error: AtollError) -> str:
    """The error's message, escaped, without the prefix that the client adds. That prefix is "drain ID: " for a change
    of the ring, and "pause all: " for a command to the workers (all workers, even of one peer)."""
    subject = peer.id if action.ring and peer is not None else "all"
    return clean(str(error).removeprefix(f"{action.name} {subject}: "))


def outcome(action: Action, peer: Peer | None, answer: object) -> tuple[str, str]:
    """The journal's message about the result, and its level."""
    subject = title(action, peer)
    if action.ring:
        change = reading.change(answer)
        moving = f": about {size_words(change.get('bytes'))} move now" if change.get("bytes") else ""
        return f"{subject}: accepted{moving}", "good"
    if failed := [f"{row['node']}: {row['message']}" for row in reading.workers(answer)["failed"]]:
        return f"{subject}: done, but not on {clean('; '.join(failed[:MAX_LISTED]))}", "error"
    return f"{subject}: done", "good"
