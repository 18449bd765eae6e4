"""Negative controls: remove one safeguard at a time, and check that the judges notice.

A checker that has never failed proves nothing. Each control names a safeguard that a run switches off on request
(`unsafe`), with the habits of clients and the faults that show its absence soonest. The same seeds pass with the
safeguard in place.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from tools.lab.sim import linear, ringmachines, ringschedules, schedules
from tools.lab.sim.faults import Climate
from tools.lab.sim.result import Result
from tools.lab.sim.workload import Habits
from tools.lab.sim.world import Options, Schedule, run_seed


@dataclass(frozen=True)
class Control:
    """One safeguard to remove, and the options that show its absence soonest. If `seeds` seeds do not notice, the control
    has failed."""

    name: str
    breaks: str
    seeds: int
    habits: Habits = field(default_factory=Habits)
    climate: Climate = field(default_factory=Climate)
    schedule: Schedule | None = None
    evict_after_s: float | None = None
    peers: int = 3

    def options(self, unsafe: bool) -> Options:
        """The options of a run: without the safeguard if `unsafe`, otherwise with it."""
        return Options(
            peers=self.peers,
            unsafe=frozenset({self.name}) if unsafe else frozenset(),
            habits=self.habits,
            climate=self.climate,
            schedule=self.schedule,
            evict_after_s=self.evict_after_s,
        )


def _of_machines(name: str, breaks: str, schedule: Schedule, peers: int = 3) -> Control:
    return Control(name, breaks, 1, schedule=schedule, evict_after_s=4.0, peers=peers)


LISTERS = {linear.GET: 10, linear.PUT: 15, linear.DELETE: 15, linear.PUT_IF_ABSENT: 10, "list": 30}

CONTROLS = {
    control.name: control
    for control in (
        Control("lying_disk", "fsync: a crash loses commits that were acknowledged", 20),
        Control(
            "h_not_durable",
            "the durable bound H: a restarted owner forgets what it promised",
            3,
            schedule=schedules.forgotten_promise,
        ),
        Control(
            "no_identity_round",
            "read repair: a read believes one owner although the owners disagree",
            4,
            Habits(keys=2, mix={linear.GET: 60, linear.PUT: 25, linear.DELETE: 5}),
        ),
        Control(
            "failed_condition_unchosen",
            "a condition is refused because of a value that may never be chosen",
            3,
            schedule=schedules.refused_by_a_ghost,
        ),
        Control(
            "read_uncommitted",
            "a read returns a row whose commit is pending and may be lost",
            3,
            schedule=schedules.seen_before_durable,
        ),
        Control(
            "no_amnesia_check",
            "a peer votes on an old copy of its disk",
            3,
            schedule=schedules.copy_of_a_disk,
        ),
        Control("list_one_owner", "a listing believes one owner", 4, Habits(mix=LISTERS)),
        Control(
            "joint_old_only",
            "in a joint epoch a majority of the old owners is enough",
            3,
            schedule=ringschedules.old_owners_alone,
        ),
        Control(
            "final_before_merged",
            "final is proposed before every new owner has merged",
            3,
            schedule=ringschedules.stale_source,
        ),
        Control(
            "merge_one_source",
            "a new owner merges from only one of the old owners",
            3,
            schedule=ringschedules.stale_source,
        ),
        Control(
            "merge_unsettled",
            "where old owners differ, a new owner simply takes the higher value",
            3,
            schedule=ringschedules.two_halves,
        ),
        Control(
            "keep_former_rows",
            "a peer that owns a partition again still holds what it accepted before",
            3,
            schedule=ringschedules.ballots_of_former_times,
        ),
        Control(
            "evict_unchecked",
            "a peer that was cut off counts that time as the others' death, and removes them without a call",
            3,
            schedule=ringschedules.back_from_a_cut,
            evict_after_s=3.0,
        ),
        _of_machines(
            "evict_third_machine",
            "a dead machine is removed although fewer machines than copies are left",
            ringmachines.one_of_three_dies,
        ),
        _of_machines(
            "evict_one_by_one",
            "the members of a dead machine are removed one by one",
            ringmachines.one_of_four_dies,
        ),
        _of_machines(
            "evict_siblings_unasked",
            "a member is removed while gossip has yet to notice that its whole machine is dead",
            ringmachines.second_is_noticed_late,
        ),
        _of_machines(
            "evict_without_room",
            "a member is removed although the others lack the room",
            ringmachines.disk_of_a_full_machine_dies,
        ),
        _of_machines(
            "majority_of_disks",
            "peers take themselves for cut off when a machine with most of the disks dies",
            ringmachines.largest_of_four_dies,
        ),
        _of_machines(
            "one_machine_outvotes",
            "one machine of three has most of the voters",
            ringmachines.largest_of_three_dies,
        ),
        _of_machines(
            "joiners_vote", "members that are still joining vote", ringmachines.joiners_die, peers=1
        ),
    )
}


@dataclass(frozen=True)
class Caught:
    """The first seed that noticed the missing safeguard, the problem it reported, and how many seeds were tried."""

    seed: int
    problem: str
    tried: int


PROMISES = ("P3", "P4", "P6", "order")


def hunt(
    control: Control, first: int = 0, seeds: int | None = None, tell: Callable[[Result], None] | None = None
) -> Caught | None:
    """Run seeds without the safeguard until one of them shows a broken promise. Returns None if none does. Tries
    `seeds` seeds from `first` on, by default `control.seeds`. Only problems that begin with one of PROMISES count.
    `tell` gets every result."""
    for seed in range(first, first + (seeds or control.seeds)):
        result = run_seed(seed, control.options(unsafe=True))
        if tell is not None:
            tell(result)
        for problem in result.problems:
            if problem.split(" ", 1)[0] in PROMISES:
                return Caught(seed, problem, seed - first + 1)
    return None


def sound(control: Control, seed: int) -> Result:
    """Run `seed` with the control's options, but with the safeguard in place."""
    return run_seed(seed, control.options(unsafe=False))
