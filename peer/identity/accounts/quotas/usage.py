"""What buckets and users hold, added up from the sums of all peers.

Totals are not stored: each peer knows the sums of its own rows (`counting`). One message to every peer is enough, because
each partition is counted by one of its owners only:

USAGE-1  A partition is counted by its first owner that answers and has all rows. If all owners that answer lack rows, the
    first of them counts. The message lists the members that are silent or lack rows, so that all owners choose the same
    one.
USAGE-2  If another member turns out to be silent or to lack rows, all peers are asked again.
USAGE-3  While the ring changes, the old owners count.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from atoll.errors import Unavailable
from peer.identity.accounts.quotas.counting import Counting
from peer.objects.heads import BUCKET_ID_BYTES
from peer.objects.weights import detail_labels
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.healing.service import Healing
from peer.replication.messages import STALE, Stale, UsageOk
from peer.replication.quorum import Poll
from peer.replication.replica import Replica

POLL_TIMEOUT_S: Final = 1.0
SKIP_SILENT_S: Final = 5.0
"""A member that did not answer is not asked again for this long."""
TRIES: Final = 4
MAX_LABELS: Final = 1000


class Amount(NamedTuple):
    """What something holds, or may hold."""

    bytes: int = 0
    objects: int = 0

    def plus(self, other: Amount) -> Amount:
        return Amount(self.bytes + other.bytes, self.objects + other.objects)


NOTHING: Final = Amount()


class MissingRows(NamedTuple):
    """Which members may lack rows, as far as one peer knows: itself (`here`), and those for which it keeps hints."""

    here: bool
    others: Collection[str]


def lacks_of(healing: Healing) -> MissingRows:
    return MissingRows(healing.behind, healing.handoff.owing)


class Totals(NamedTuple):
    held: list[Amount]
    """What each label holds."""
    reserved: list[Amount]
    """What coordinators have reserved for each account (`quotas`)."""
    silent: int
    """How many members did not answer and are not known to be dead."""
    complete: bool
    """Whether each partition was counted by an owner that has all its rows."""


Reserved = Callable[[Sequence[bytes], bool], list[Amount]]


class Usage:
    """Asks all peers for their sums, and answers the same question for this one. A *label* names the sums of one bucket
    or user (`peer.objects.weights`). An *account* names the bucket, tenant or user for which coordinators reserve room.

    `reserved` returns this peer's reservations. With `tight`, peers first release their unused ones.
    """

    def __init__(
        self, replica: Replica, counting: Counting, lacks: Callable[[], MissingRows], reserved: Reserved
    ) -> None:
        self._replica = replica
        self._counting = counting
        self._lacks = lacks
        self.reserved = reserved
        self.asked = 0
        """How often all peers were asked."""
        self._behind: frozenset[str] = frozenset()
        self._silent_until_s: dict[str, float] = {}
        replica.serve(messages.Usage, self._on_usage)

    # --- this peer answers

    def _on_usage(self, message: messages.Usage, reply: Reply[UsageOk]) -> None:
        sums, me = self._counting.sums, self._replica.me
        silent, behind = frozenset(message.silent), frozenset(message.behind)

        def counts(owners: tuple[str, ...]) -> bool:
            """Whether this peer counts the partitions that have these owners (USAGE-1)."""
            answering = [owner for owner in owners if owner not in silent]
            return (
                next((owner for owner in answering if owner not in behind), next(iter(answering), "")) == me
            )

        held = [(0, 0)] * len(message.labels) if sums is None else sums.of(message.labels, counts)
        lacks = self._lacks()
        reserved = self.reserved(message.accounts, message.tight)
        reply(UsageOk(held, reserved, lacks.here or not self._counting.complete, sorted(lacks.others)))

    def first(self) -> Amount:
        """What all buckets hold in the partitions whose first owner is this peer, as far as they are counted yet."""
        sums, me = self._replica.acceptor.sums, self._replica.me
        return (
            NOTHING
            if sums is None
            else Amount(*sums.all(lambda owners: owners[:1] == (me,), BUCKET_ID_BYTES))
        )

    # --- this peer asks

    async def of(self, labels: Sequence[bytes]) -> tuple[list[Amount], bool]:
        """Return what each label holds, and whether the count is complete."""
        amounts: list[Amount] = []
        complete = True
        for at in range(0, len(labels), MAX_LABELS):
            totals = await self.ask(labels[at : at + MAX_LABELS], ())
            amounts += totals.held
            complete = complete and totals.complete
        return amounts, complete

    async def old_and_parts(self, buckets: Sequence[bytes]) -> tuple[list[tuple[Amount, Amount]], bool]:
        """Like `of`, for each bucket's old versions and upload parts."""
        held, complete = await self.of([label for bucket in buckets for label in detail_labels(bucket)])
        return [
            (Amount(*(max(0, a - b) for a, b in zip(history, kept, strict=True))), parts)
            for history, kept, parts in zip(held[::3], held[1::3], held[2::3], strict=True)
        ], complete

    async def total(self, labels: Sequence[bytes], account: bytes, *, tight: bool) -> Totals:
        """Like `ask` for one account, with the labels summed: `held` and `reserved` have one item each."""
        totals = await self.ask(
            labels[:MAX_LABELS], (account,), tight=tight
        )  # reservations first: what is stored meanwhile must not be missed
        more, complete = await self.of(labels[MAX_LABELS:])
        total = NOTHING
        for amount in (*totals.held, *more):
            total = total.plus(amount)
        return totals._replace(held=[total], complete=totals.complete and complete)

    async def ask(self, labels: Sequence[bytes], accounts: Sequence[bytes], *, tight: bool = False) -> Totals:
        """Add up the peers' answers (USAGE-2), skipping dead and silent members."""
        replica = self._replica
        behind = self._behind
        for _ in range(TRIES):
            members = {member.id for member in replica.epoch.everybody}
            dead = {member for member in members if not replica.may_be_alive(member)}
            silent = dead | members.intersection(self._recently_silent())
            asked = sorted(members - silent)
            message = messages.Usage(
                replica.tag, list(labels), list(accounts), sorted(silent), sorted(behind & members), tight
            )
            self.asked += 1
            poll = Poll(replica.env, replica.send, message, asked, POLL_TIMEOUT_S)
            all_answered = await poll.run()
            newer = max((stale.tag for stale in poll.refused(Stale)), default=0)
            if newer > replica.tag:
                await replica.catch_up(newer)
            answers = dict(poll.oks)
            reported = {owed for reply in answers.values() for owed in reply.others_behind}
            now_behind = frozenset(
                reported.union(member for member, reply in answers.items() if reply.may_lack_rows)
            )
            agreed = now_behind <= behind
            doubted = behind if now_behind else now_behind  # the owners chose by the list in the message
            self._behind = behind = now_behind
            if not all_answered:
                refused = [member for member, reply in poll.refusals if reply.status != STALE]
                until_s = replica.env.now() + SKIP_SILENT_S
                silent_now = [*refused, *(member for member, _ in poll.silent)]
                self._silent_until_s.update(dict.fromkeys(silent_now, until_s))
            elif agreed:
                return Totals(
                    _added([reply.held for reply in answers.values()], len(labels)),
                    _added([reply.reserved for reply in answers.values()], len(accounts)),
                    len(silent - dead), self._covered(doubted | silent),
                )  # fmt: skip
        raise Unavailable("the usage is being counted, or the ring is changing; try again", code="SlowDown")

    def _recently_silent(self) -> list[str]:
        now = self._replica.env.now()
        self._silent_until_s = {
            member: until_s for member, until_s in self._silent_until_s.items() if until_s > now
        }
        return list(self._silent_until_s)

    def _covered(self, out: frozenset[str]) -> bool:
        """Whether each partition has an owner that is not in `out` (USAGE-3)."""
        if not out:
            return True
        replica = self._replica
        partitions = range(1 << replica.epoch.partition_power)
        return not any(
            out.issuperset(owners) for owners in {replica.owners_of(p).sets[0] for p in partitions}
        )


def _added(answers: Sequence[Sequence[Sequence[int]]], count: int) -> list[Amount]:
    """Sum the peers' answers item by item. Each has `count` items of (bytes, objects)."""
    return [
        Amount(sum(answer[at][0] for answer in answers), sum(answer[at][1] for answer in answers))
        for at in range(count)
    ]
