"""Negative controls of registers, listings, changes of the ring and automatic removal."""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

from atoll.errors import AtollError
from peer.replication.agreement.identity import Identity
from peer.replication.copying import reconcile
from peer.replication.healing import merging
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.merging import Merging
from peer.replication.healing.transition import Transition
from peer.replication.messages import OK
from peer.replication.quorum import Owners, ReadRound
from peer.replication.registers.acceptor import Acceptor
from peer.replication.registers.coordinator import Current, Judge, Registers
from peer.replication.registers.promises import Promises
from peer.replication.registers.refusals import Ring
from peer.replication.registers.scan import Scans
from ring import eviction
from ring.epoch import Epoch, choose_voters
from ring.members import Member
from tools.lab.sim.control import Control, Replaced, answering, built_with, by_name, wrapped
from tools.lab.sim.judges import linear
from tools.lab.sim.limits import Limit
from tools.lab.sim.machine.disk import SimDisk
from tools.lab.sim.registers import ringmachines, ringschedules, schedules
from tools.lab.sim.registers.workload import Habits
from tools.lab.sim.registers.world import Options, Schedule, run_seed

READERS = Habits(keys=2, mix={linear.GET: 60, linear.PUT: 25, linear.DELETE: 5})
LISTERS = Habits(
    mix={linear.GET: 10, linear.PUT: 15, linear.DELETE: 15, linear.PUT_IF_ABSENT: 10, "list": 30}
)


def _control(name: str, breaks: str, *replaced: Replaced, seeds: int = 3, **options: Any) -> Control:
    simulate = partial(run_seed, options=Options(small=0.0, **options))
    return Control(name, breaks, replaced, simulate, seeds, ("P3 ", "P4 ", "P6 ", "order "))


def _of_machines(name: str, breaks: str, replaced: Replaced, schedule: Schedule, peers: int = 3) -> Control:
    return _control(name, breaks, replaced, seeds=1, schedule=schedule, evict_after_s=4.0, peers=peers)


def _believe_the_value(finish: Callable[..., None], self: ReadRound, agreed: bool) -> None:
    finish(self, agreed or (self.disagree and self.value is not None))


def _refuse_at_once(change: Callable[..., Any], self: Registers, key: bytes, judge: Judge, **how: Any) -> Any:
    def raising(current: Current) -> Any:
        if isinstance(wanted := judge(current), AtollError):
            raise wanted
        return wanted

    return change(self, key, raising, **how)


def _answer_pending(answer: Callable[..., None], self: Acceptor, message: Any, reply: Any) -> None:
    if pending := self._pending.get(message.key):
        reply((OK, pending.ballot, pending.accepted.value, None))
    else:
        answer(self, message, reply)


async def _confirm_unasked(self: Identity, _: object) -> None:
    self.confirmed = True


class _OneOwner:
    """A ring in which each row has only its preferred owner."""

    def __init__(self, ring: Ring) -> None:
        self._ring = ring

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ring, name)

    def owners_of_row(self, row_key: bytes) -> Owners:
        return Owners(tuple(self._ring.prefer(self._ring.owners_of_row(row_key).everyone)[:1]))


async def _finish_unmerged(self: Transition, _: Epoch) -> bool:
    await self._finish()
    return False


async def _nothing_to_merge(left: Callable[..., Any], self: Transition, *asked: Any) -> Any:
    return await left(self, *asked) * (self._replica.epoch.kind == "final")


def _only_the_dead(
    doubt: Callable[..., Any], self: Eviction, epoch: Epoch, going: list[str], _: object
) -> Any:
    return doubt(self, epoch, going, {one.id for one in epoch.members})


def _most_members(members: Collection[Member], dead: Collection[str]) -> bool:
    return not members or 2 * sum(one.id not in dead for one in members) > len(members)


_ALL_VOTE = Replaced(Epoch, "voters", lambda epoch: choose_voters(epoch.members))

REGISTER_CONTROLS = by_name(
    _control(
        "lying_disk", "fsync: a crash loses commits that were acknowledged", built_with(SimDisk, lying=True), seeds=20
    ),
    _control(
        "h_not_durable", "the durable bound H: a restarted owner forgets what it promised",
        Replaced(Promises, "may_promise", lambda *_: True), Replaced(Promises, "cover", lambda *_: None),
        schedule=schedules.forgotten_promise,
    ),
    _control(
        "no_identity_round", "read repair: a read believes one owner although the owners disagree",
        wrapped(ReadRound, "_finish", _believe_the_value), seeds=4, habits=READERS,
    ),
    _control(
        "failed_condition_unchosen", "a condition is refused because of a value that may never be chosen",
        wrapped(Registers, "change", _refuse_at_once), schedule=schedules.refused_by_a_ghost,
    ),
    _control(
        "read_uncommitted", "a read returns a row whose commit is pending and may be lost",
        wrapped(Acceptor, "read", _answer_pending), wrapped(Acceptor, "ballot", _answer_pending),
        schedule=schedules.seen_before_durable,
    ),
    _control(
        "no_amnesia_check", "a peer votes on an old copy of its disk",
        Replaced(Identity, "confirm", _confirm_unasked), schedule=schedules.copy_of_a_disk,
    ),
    _control(
        "list_one_owner", "a listing believes one owner",
        wrapped(Scans, "__init__", lambda real, self, env, ring, *rest: real(self, env, _OneOwner(ring), *rest)),
        seeds=4, habits=LISTERS,
    ),
    _control(
        "joint_old_only", "in a joint epoch a majority of the old owners is enough",
        wrapped(Owners, "majority", lambda real, self, members: real(Owners(self.sets[0]), members)),
        schedule=ringschedules.old_owners_alone,
    ),
    _control(
        "final_before_merged", "final is proposed before every new owner has merged",
        Replaced(Transition, "_merge", _finish_unmerged), wrapped(Transition, "_left", _nothing_to_merge),
        schedule=ringschedules.stale_source,
    ),
    _control(
        "merge_one_source", "a new owner merges from only one of the old owners",
        wrapped(Transition, "_sources", lambda real, *asked: real(*asked)[:1]), schedule=ringschedules.stale_source,
    ),
    _control(
        "merge_unsettled", "where old owners differ, a new owner simply takes the higher value",
        Replaced(Merging, "_agreed", lambda self, found, sources: max(ballot or b"" for ballot in found)),
        schedule=ringschedules.two_halves,
    ),
    _control(
        "merge_skips_rows", "a merge goes on after the last end of its sources' pages, instead of the first",
        Replaced(merging, "_page_end", lambda ends: max(ends, default=None)),
        schedule=ringschedules.stale_sources_in_pages, habits=Habits(keys=45),
        fixed_limits={Limit(reconcile, "LIST_MOST"): 3},
    ),
    _control(
        "keep_former_rows", "a peer that owns a partition again still holds what it accepted before",
        Replaced(Transition, "_held", lambda *_: set()),
        schedule=ringschedules.ballots_of_former_times,
    ),
    _control(
        "evict_unchecked",
        "a peer that was cut off counts that time as the others' death, and removes them without a call",
        Replaced(eviction.Sightings, "_count_from_zero", lambda *_: None), Replaced(Eviction, "_last_check", answering("")),
        schedule=ringschedules.back_from_a_cut, evict_after_s=3.0,
    ),
    _of_machines(
        "evict_third_machine", "a dead machine is removed although fewer machines than copies are left",
        Replaced(eviction, "zones_of", lambda members: 0), ringmachines.one_of_three_dies,
    ),
    _of_machines(
        "evict_one_by_one", "the members of a dead machine are removed one by one",
        Replaced(eviction, "_groups", lambda epoch, dead: [frozenset({one}) for one in dead]),
        ringmachines.one_of_four_dies,
    ),
    _of_machines(
        "evict_siblings_unasked", "a member is removed while gossip has yet to notice that its whole machine is dead",
        wrapped(Eviction, "_last_check", _only_the_dead), ringmachines.second_is_noticed_late,
    ),
    _of_machines(
        "evict_without_room", "a member is removed although the others lack the room",
        Replaced(eviction, "overfull", lambda *_: []), ringmachines.disk_of_a_full_machine_dies,
    ),
    _of_machines(
        "majority_of_disks", "peers take themselves for cut off when a machine with most of the disks dies",
        Replaced(eviction, "sees_majority", _most_members), ringmachines.largest_of_four_dies,
    ),
    _of_machines(
        "one_machine_outvotes", "one machine of three has most of the voters", _ALL_VOTE, ringmachines.largest_of_three_dies
    ),
    _of_machines("joiners_vote", "members that are still joining vote", _ALL_VOTE, ringmachines.joiners_die, peers=1),
)  # fmt: skip
