"""What a coordinator does after a round without a majority: wait out a temporary cause, or choose the error."""

from collections.abc import Sequence
from typing import Protocol

from atoll.errors import Abstained, AtollError, Full, ReadOnly, Unavailable
from peer.replication import messages
from peer.replication.env import Cluster, Env
from peer.replication.messages import ABSTAIN, FENCED, IS_FULL, NOT_READY, READ_ONLY
from peer.replication.quorum import Answers, Owners
from peer.replication.registers.shard_gates import ShardGateRefused
from peer.replication.spinup import SpinUps

PAUSE_S = 0.05
RESUMED_S = 1.5
"""A round that fails so soon after a pause of this process has probably lost its time to the pause."""


class SomeFull(Unavailable):
    """Some owners have a full disk, and too few of the others have answered."""


class Ring(Cluster, Protocol):
    """What a coordinator needs to know of the ring, besides `Cluster` (`Replica`)."""

    @property
    def is_member(self) -> bool:
        """Whether this peer is a member of the epoch in force; in a joint epoch, an old or a new one."""

    @property
    def is_below_floor(self) -> bool:
        """Whether the ring's format level must be raised before a value is assigned (RAISE-1)."""

    @property
    def spin_ups(self) -> SpinUps: ...

    def owners_of_row(self, row_key: bytes) -> Owners:
        """The owners of a row in the epoch in force. Raises Unavailable before this peer has joined."""

    async def lift_fence(self) -> None:
        """Try to have the next epoch decided, because fenced owners refuse rows until then. A failure is not raised."""


async def wait_for_floor(env: Env, ring: Ring, until_s: float) -> None:
    """Return once the ring has been raised to the floor. Raises Unavailable if that cannot be expected in time."""
    while ring.is_below_floor:
        if ring.epoch.kind == "joint":
            raise Unavailable("writes wait until the change of the ring has ended; `atoll status` says why")
        if env.awake.now() >= until_s:
            raise Unavailable(
                "writes wait until a majority of the peers has stored the new format; try again"
            )
        await env.sleep(PAUSE_S)


async def wait_to_retry(env: Env, ring: Ring, tag: int, rounds: Sequence[Answers]) -> bool:
    """If rounds under the epoch `tag` failed because the ring is changing or an owner is starting, wait and return True.
    A silent owner is no reason to retry, unless it is joining or this process was paused."""
    refusals = [refusal for answers in rounds for refusal in answers.refusals]
    epochs = [(reply.tag, member) for member, reply in refusals if isinstance(reply, messages.Stale)]
    if ring.tag != tag:
        return True
    if epochs and max(epochs)[0] > tag:
        await ring.catch_up(*max(epochs))
    elif any(reply.status == FENCED for _, reply in refusals):
        await ring.lift_fence()
    elif epochs or any(reply in NOT_READY for _, reply in refusals) or _may_answer_soon(env, ring, rounds):
        await env.sleep(PAUSE_S)
    else:
        return False
    return True


def _may_answer_soon(env: Env, ring: Ring, rounds: Sequence[Answers]) -> bool:
    silent = {member for answers in rounds for member, _ in answers.silent}
    if silent and env.now() < env.awake.resumed_s() + RESUMED_S:
        return True
    # A joining peer becomes an owner shortly before it learns of that and starts to accept connections.
    return any(map(ring.may_be_alive, silent & ring.epoch.joining))


def error_of(rounds: Sequence[Answers], owners: str = "the owners of this key") -> AtollError:
    """The error for rounds that changed nothing: ShardGateRefused, SomeFull, ReadOnly, Abstained or Unavailable."""
    refusals = [reply for answers in rounds for _, reply in answers.refusals if reply not in NOT_READY]
    if gates := [reply for reply in refusals if isinstance(reply, messages.ShardGateRefusal)]:
        newest = max(gates, key=lambda gate: gate.generation)
        return ShardGateRefused(newest.state, newest.generation)
    statuses = {reply.status for reply in refusals}
    summary = "; ".join(dict.fromkeys(answers.summary() for answers in rounds))
    if IS_FULL in statuses:
        return SomeFull(
            f"some of {owners} have a full disk, and too few others answered ({summary}); try again"
        )
    error = ReadOnly if READ_ONLY in statuses else Abstained if ABSTAIN in statuses else Unavailable
    return error(f"no majority of {owners} answered ({summary}); try again")


def disks_full(reports: str) -> Full:
    return Full(
        f"too many owners of this key have a full disk ({reports}); `atoll status` says how to make room."
        " If even deletions fail, free a few MiB outside Atoll, or delete snapshots"
    )
