"""The proposer of epochs. It has the next epoch decided by Paxos among the voters of the present one.

A change of owners takes two epochs: **joint**, with the old table and the new one, then **final**, with the new one alone.

JOINT-1  In a joint epoch every prepare, accept and read of a partition whose owners change needs a majority of the old
    owners and a majority of the new ones, each answering under the joint tag.
JOINT-2  The final epoch is proposed only when every new owner, also one that was an owner before, has merged what a
    majority of the old owners held. Each of these old owners had to be in the joint epoch before it was asked
    (`transition`).
JOINT-3  No fence is needed for a joint epoch, for a final one after a joint one, and for an epoch in which every
    partition keeps its set of owners. A majority of the voters decides them.

Why JOINT-3 is safe. A member answers for one tag at a time and never goes back to an earlier one.

- An operation of epoch e is chosen by a majority of the old owners, each at tag e. A prepare in the joint epoch reaches
  a majority of the old owners at the joint tag. These members take no more accepts of e. The two majorities share a
  member, which must have accepted the operation before it moved to the joint epoch. So the prepare sees the value.
- Two operations of the joint epoch have majorities of the same sets, which share members as usual.
- An operation of the final epoch needs a majority of the new owners. It shares a member with the majority of new owners
  that accepted what was chosen in the joint epoch. All new owners have merged what was chosen in e (JOINT-2), because
  any majority of the old owners includes a member that accepted it.
- An abort is a final epoch with the old table. Operations of the joint epoch had majorities of the old owners, too, so
  nothing has to be merged.
- If no set of owners differs, majorities of e and e+1 share a member anyway.

A change of owners in one step, for a ring without rows, needs fences (EPOCH-1). If a voter has accepted such a change,
it may have been decided. A proposer that finds such a change therefore completes it, again with fences, unless a member
holds rows. Rows show that a fence was released since, which happens only when the change can no longer be decided
(EPOCH-2).
"""

from collections.abc import Callable
from dataclasses import replace

from atoll.errors import AtollError, Conflict, Unavailable, UnknownOutcome
from peer.replication import messages
from peer.replication.agreement.epochs import Epochs, tag_of
from peer.replication.ballot import NONE, BallotClock
from peer.replication.env import Env
from peer.replication.messages import EpochPrepareOk, Stale
from peer.replication.quorum import Owners, Poll, Round, Send
from ring.changes import joint_of, same_owners
from ring.epoch import Epoch

PROPOSE_S = 10.0  # how long a change is proposed, by default
ROUND_S = 2.0  # deadline of one round of messages
TELL_S = 0.5  # how long to wait until members have stored a decided epoch

Transform = Callable[[Epoch], Epoch]


class RingRefused(Conflict):
    """The ring cannot be changed in this way. Nothing changed; `code` says why."""

    status = 409


class _NoFence(Exception):
    """The ring cannot change in one step, because a member holds rows (`holds`) or does not answer."""

    def __init__(self, holds: bool, why: str) -> None:
        super().__init__(why)
        self.holds = holds


class _FenceFirst(Exception):
    """A voter has accepted a change in one step, which may be decided. It must be completed with fences for all
    members."""


class _Plan:
    """How to change one epoch, corrected by what earlier attempts of the proposal have shown. `tag` is that epoch's.
    With `joint`, owners change in two steps, through a joint epoch."""

    def __init__(self, tag: int, joint: bool) -> None:
        """Begin a plan that knows of no other proposer's change."""
        self.tag = tag
        self.joint = joint  # in two steps
        self.fence = False  # complete another proposer's change in one step
        self.dead: set[bytes] = set()  # accepted values that can no longer be decided


class _FenceRound(Poll[EpochPrepareOk]):
    """Asks all members for a fence. The fenced ones refuse requests meanwhile, so it stops waiting after a refusal, or
    once a member holds rows and a majority of the voters has answered (as EPOCH-2 needs)."""

    def __init__(self, env: Env, send: Send, base: Epoch, ballot: bytes) -> None:
        members = [member.id for member in base.members]
        super().__init__(env, send, messages.EpochPrepare(tag_of(base), ballot, True), members, ROUND_S)
        self._voters = Owners(base.voters())

    def _settle(self) -> None:
        super()._settle()
        holds = any(reply.holds_rows for _, reply in self.oks)
        if self.refusals or (holds and self._voters.majority({member for member, _ in self.oks})):
            self._finish(False)


class Proposals:
    """Proposes epochs for one peer."""

    def __init__(
        self, env: Env, me: str, boot: int, epochs: Epochs, send: Send, holds_rows: Callable[[], bool]
    ) -> None:  # fmt: skip
        """`boot`: the number of this peer's start, for ballots. `holds_rows()`: whether it holds rows, or has purged
        some."""
        self._env = env
        self._me = me
        self._epochs = epochs
        self._send = send
        self._holds_rows = holds_rows
        self._clock = BallotClock(env, me, boot)
        self._lifting = False

    async def propose(self, transform: Transform, budget_s: float = PROPOSE_S) -> Epoch:
        """Have `transform(current epoch)` decided, and return the epoch that is then in force.

        `transform` returns the wanted final epoch, or its argument if there is nothing left to do. It is called again
        after every attempt, also a successful one, until it returns its argument. An attempt that ends after `budget_s`
        is the last one.

        If sets of owners differ and the ring holds rows, or cannot be fenced for a removal, the joint epoch that leads
        to the wanted one is decided and returned; `transition` completes the change.

        Raises what `transform` raises, Unavailable, or UnknownOutcome if this peer could not store what was decided.
        After Unavailable the change may still be decided, by another proposer, if a voter has accepted it.
        """
        until_s = self._env.now() + budget_s
        highest = NONE
        plan = _Plan(-1, False)
        late = False
        while True:
            base = self._epochs.current
            assert base is not None, "found or join first"
            wanted = transform(base)
            if wanted is base:
                return base
            if late:
                raise Unavailable("other changes of the ring were decided first; try again")
            if plan.tag != tag_of(base):
                plan = _Plan(tag_of(base), self._holds_rows())
            ballot = self._clock.next(highest)
            highest = max(ballot, await self._attempt(base, wanted, ballot, plan))
            late = self._env.now() >= until_s
            if not late and plan.tag == self._epochs.tag:
                await self._env.sleep(0.02 + 0.2 * self._env.rng.random())

    async def _attempt(self, base: Epoch, wanted: Epoch, ballot: bytes, plan: _Plan) -> bytes:
        """Make one attempt by `plan`, and correct the plan for the next. Return NONE if an epoch was decided, else a
        ballot that the next attempt must exceed. Raises as `_try`, except that _NoFence and _FenceFirst only change the
        plan, or become Unavailable if the change needs a member that is out of reach."""
        plain = needs_no_fence(base, wanted)
        if not plain and plan.joint:
            wanted, plain = joint_of(base, wanted), True
        try:
            return await self._try(base, wanted, ballot, plan, fence=plan.fence or not plain)
        except _FenceFirst:
            plan.fence = True
        except _NoFence as error:
            if not error.holds and all_stay(base, wanted):
                raise Unavailable(
                    f"while the ring holds no data every peer must be reachable for another to join ({error}); start the"
                    f" missing peers, or remove them, and try again"
                ) from error
            if plan.fence and not error.holds:
                raise Unavailable(
                    f"a change of the ring was begun while it held no data, and every peer must be reachable to finish it"
                    f" ({error}); start the missing peers and try again"
                ) from error
            plan.joint, plan.fence = True, False
        return ballot

    async def _try(self, base: Epoch, wanted: Epoch, ballot: bytes, plan: _Plan, *, fence: bool) -> bytes:
        """Run Paxos once for the epoch after `base`. If a voter has accepted an epoch that may be decided, propose that
        one, else `wanted`. Return NONE if a newer epoch is installed by now, also another proposer's, else the
        conflicting ballot, or `ballot` if there is none. With `fence`, all members must promise and are fenced
        (EPOCH-1). Raises _NoFence, _FenceFirst, Unavailable, or UnknownOutcome (`_announce`)."""
        tag = tag_of(base)
        voters = set(base.voters())
        majority = len(voters) // 2 + 1
        prepare: Round[EpochPrepareOk]
        if fence:
            prepare = _FenceRound(self._env, self._send, base, ballot)
            enough = await prepare.run()
        else:
            prepare = Round(
                self._env, self._send, messages.EpochPrepare(tag, ballot, False), majority, ROUND_S
            )
            enough = await prepare.start(sorted(voters))
        newer = prepare.refused(Stale)
        if newer and newer[0].tag > tag:
            # Another change won, and its announcement did not reach this peer.
            await self._epochs.catch_up(newer[0].tag)
            return NONE if self._epochs.tag > tag else ballot
        conflict = prepare.conflict()
        if conflict is not None:
            return conflict
        accepted = [reply for member, reply in prepare.oks if member in voters and reply.ballot != NONE]
        holds = any(reply.holds_rows for _, reply in prepare.oks)
        value = max(accepted, key=lambda reply: reply.ballot).epoch if accepted else b""
        if fence and (holds or not enough):
            heard = {member for member, _ in prepare.oks}
            if len(accepted) + len(voters - heard) < majority:
                await self._release(base, ballot, heard)
            if holds and value:
                plan.dead.add(value)
            if self._epochs.tag > tag:
                return NONE
            raise _NoFence(holds, prepare.summary())
        if not enough:
            raise Unavailable(
                f"no majority of the voters of this ring answered ({prepare.summary()}); try again"
            )
        if value and not fence and not needs_no_fence(base, Epoch.decode(value)):
            if not holds and value not in plan.dead:
                raise _FenceFirst
            value = b""
        value = value or wanted.encode()
        accept = Round(self._env, self._send, messages.EpochAccept(tag, ballot, value), majority, ROUND_S)
        if not await accept.start(sorted(voters)):
            return accept.conflict() or ballot
        await self._announce(base, Epoch.decode(value))
        return NONE

    async def _release(self, base: Epoch, ballot: bytes, heard: set[str]) -> None:
        """Ask all members to release the fence that this ballot has raised (EPOCH-2), and wait for those that were `heard`.
        Members that do not get the message stay fenced until the next epoch (`lift_fence`)."""
        message = messages.EpochRelease(tag_of(base), ballot)
        silent = [member.id for member in base.members if member.id not in heard]
        Poll(self._env, self._send, message, silent, ROUND_S).run()
        await Poll(self._env, self._send, message, sorted(heard), ROUND_S).run()

    async def _announce(self, base: Epoch, epoch: Epoch) -> None:
        """Install a decided epoch here, and send it to every other member of `base` or `epoch`. Wait up to TELL_S for
        their answers, and ignore their failures. If this peer's disk cannot store it, the others still get it, and
        UnknownOutcome is raised."""
        failed = None
        try:
            await self._epochs.install(epoch)
        except AtollError as error:
            failed = error
        others = sorted({member.id for member in (*base.everybody, *epoch.everybody)} - {self._me})
        message = messages.EpochDecided(0, epoch.encode())
        await Poll(self._env, self._send, message, others, TELL_S).run()
        if failed is not None:
            raise UnknownOutcome(
                f"a ring change was decided, but this peer cannot store it ({failed}); free space there, or ask another peer"
            )

    async def hand_on(self) -> None:
        """Send the present epoch to its voters, again and again without a deadline, until a majority has stored it. A
        removed peer calls this before it stops: it may have been the proposer, and the only peer that has the epoch."""
        epoch = self._epochs.current
        assert epoch is not None
        voters = [voter for voter in epoch.voters() if voter != self._me]
        need = len(epoch.voters()) // 2 + 1 - (self._me in epoch.voters())
        message = messages.EpochDecided(0, epoch.encode())
        while not await Round(self._env, self._send, message, need, ROUND_S).start(voters):
            await self._env.sleep(TELL_S)

    async def lift_fence(self) -> None:
        """Release members that a proposer has left fenced. For this, the same ring is decided again, as the next epoch
        begins without fences. If that fails, no error is raised. While another call is at work, this one only waits a
        moment.

        Does nothing but wait a moment in a joint epoch. No member is fenced then; one that refuses rows waits for the
        commit of a newer epoch (EPOCH-3). To decide the same ring again would make it final before the new owners have
        merged (JOINT-2).
        """
        current = self._epochs.current
        if self._lifting or current is None or current.kind == "joint":
            await self._env.sleep(0.05)
            return
        self._lifting = True
        tag = self._epochs.tag
        try:
            await self._env.sleep(0.3 * self._env.rng.random())
            if self._epochs.tag == tag:
                await self.propose(lambda base: renumbered(base) if tag_of(base) == tag else base, ROUND_S)
        except AtollError:
            return
        finally:
            self._lifting = False


def all_stay(base: Epoch, wanted: Epoch) -> bool:
    """Whether every member of `base` is in `wanted`. In a ring without data such a change of owners is refused while a
    member cannot be reached, instead of being made in two steps. This happens when a cluster is founded: some peers are
    not up yet while the first ones join."""
    return {member.id for member in base.members} <= {member.id for member in wanted.members}


def needs_no_fence(base: Epoch, wanted: Epoch) -> bool:
    """Whether `wanted` may follow `base` while rows are being written: one of the two is joint, or every partition
    keeps its set of owners (JOINT-3)."""
    return base.kind == "joint" or wanted.kind == "joint" or same_owners(base.table, wanted.table)


def renumbered(base: Epoch) -> Epoch:
    """The same ring under the next number. `base` must be final."""
    assert base.kind == "final", "a joint epoch is completed or aborted"
    return replace(base, number=base.number + 1, kind="final", previous=None, previous_members=())
