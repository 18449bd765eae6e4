"""Negative controls of the model of versions: one rule is left out at a time. Its absence is shown by
random schedules, or by one written for it."""

from __future__ import annotations

from dataclasses import dataclass

from tools.lab.sim.result import Result
from tools.lab.sim.version_world import Call, Schedule, VersionOptions, VersionWorld, run_version_seed


@dataclass(frozen=True)
class VersionControl:
    """One rule to leave out. If `seeds` seeds do not notice, the control has failed."""

    name: str
    breaks: str
    seeds: int
    schedule: Schedule | None = None

    def run(self, seed: int, unsafe: bool, story: bool = False) -> Result:
        """Run one seed: without the rule if `unsafe`, otherwise with it."""
        left_out = frozenset({self.name}) if unsafe else frozenset()
        return run_version_seed(seed, VersionOptions(unsafe=left_out, schedule=self.schedule), story)


def removed_beside_a_copy(world: VersionWorld) -> list[Call]:
    """Two writers have read the current version. One has copied it into history when the other one pauses. Then that
    version is replaced, and removed by a coordinator whose clock is behind, before the paused writer goes on. Returns
    the calls, all ended."""
    first, writer = world.call("first"), world.call("writer")
    stalled, remover = world.call("stalled", ahead=4000), world.call("remover", ahead=-4000)
    first.steps, writer.steps, stalled.steps = (world.write(call) for call in (first, writer, stalled))
    world.end(first)
    remover.steps = world.remove(remover, world.known[-1].row)
    world.step(writer, times=4)
    world.step(stalled, times=2)
    for call in (writer, remover, stalled):
        world.end(call)
    return [first, writer, stalled, remover]


VERSION_CONTROLS = {
    control.name: control
    for control in (
        VersionControl("place", "a new version may be older than what it replaces, by the clocks", 100),
        VersionControl("keep", "a version is replaced before history has it", 100),
        VersionControl("chosen", "history gets a version that the head may never have held", 1_000),
        VersionControl(
            "age", "a row of history is changed, whatever has happened since the head was read", 1_000
        ),
        VersionControl(
            "above",
            "a changed row looks older than the reading that allowed it",
            100,
            schedule=removed_beside_a_copy,
        ),
        VersionControl("finish", "the row of a removed version stays", 100),
        VersionControl("claim", "a row becomes current while it is being removed", 4_000),
        VersionControl(
            "token", "a removal is finished by a coordinator that has read an earlier removal", 10_000
        ),
        VersionControl("order", "readers ask history, then the head", 1_000),
    )
}


def hunt(control: VersionControl, first: int = 0) -> tuple[int, str] | None:
    """The first seed that noticed the missing rule, and the first problem it reported. Tries `control.seeds` seeds from
    `first` on; None if none of them did. An undecided check has noticed nothing."""
    for seed in range(first, first + control.seeds):
        problems = control.run(seed, unsafe=True).problems
        if problems and not problems[0].startswith("undecided"):
            return seed, problems[0]
    return None
