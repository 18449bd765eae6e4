"""Recognizes the versions from before a move's start (MOVE-3), by the attempts that each member had ended by then.

Only the versions of members that did not answer, and restored ones, are judged by their dates.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

from atoll.errors import Conflict, Denied, NotFound
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Head
from peer.replication import messages
from peer.replication.garbage.attempts import coordinator_of
from peer.replication.quorum import Poll
from peer.replication.replica import Replica

DEADLINE_S: Final = 2.0


class Cutoff(NamedTuple):
    time_us: int
    attempts: dict[str, tuple[bytes, ...]]
    """Each member's answer to OPEN_ATTEMPTS."""

    def is_after(self, head: Head) -> bool:
        """Whether the version was stored before the cutoff."""
        restored_us = fields.RESTORED.of(head.more)
        attempts = self.attempts.get(coordinator_of(head.attempt))
        if restored_us or not attempts:
            return (restored_us or head.modified_us) <= self.time_us
        return head.attempt < attempts[-1] and head.attempt not in attempts


async def cutoff_now(replica: Replica) -> Cutoff:
    time_us = await replica.env.clocks.stamp_us()
    members = [member.id for member in replica.epoch.everybody if replica.may_be_alive(member.id)]
    poll = Poll(replica.env, replica.send, messages.OpenAttempts(0), members, DEADLINE_S)
    await poll.run()
    return Cutoff(time_us, {member: tuple(reply.items) for member, reply in poll.oks})


@dataclass(frozen=True, slots=True)
class Vacant(Conditions):
    """The condition that the name is free, or has a version from before the cutoff `before`."""

    before: Cutoff | None = None

    def refusal(self, current: Head | None) -> Conflict | Denied | NotFound | None:
        if current is None or current.is_implied or (self.before and self.before.is_after(current)):
            return Conditions.refusal(self, current)
        since = "" if self.before is None else ", which was stored after the move began"
        return Conflict(f"the new name belongs to another file{since}", code="NameTaken")
