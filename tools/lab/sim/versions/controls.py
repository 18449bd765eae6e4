"""Negative controls of the model of versions: one rule is left out at a time. Its absence is shown by
random schedules, or by one written for it."""

from functools import partial

from tools.lab.sim.control import Control, Replaced, by_name
from tools.lab.sim.versions.model import Coordinator
from tools.lab.sim.versions.world import Call, Schedule, VersionOptions, VersionWorld, run_version_seed


def _control(name: str, breaks: str, seeds: int, schedule: Schedule | None = None) -> Control:
    left_out = Replaced(Coordinator, "heeds", lambda self, rule: rule != name)
    return Control(
        name, breaks, [left_out], partial(run_version_seed, options=VersionOptions(schedule=schedule)), seeds
    )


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


VERSION_CONTROLS = by_name(
    _control("place", "a new version may be older than what it replaces, by the clocks", 100),
    _control("keep", "a version is replaced before history has it", 100),
    _control("chosen", "history gets a version that the head may never have held", 1_000),
    _control("age", "a row of history is changed, whatever has happened since the head was read", 1_000),
    _control(
        "above",
        "a changed row looks older than the reading that allowed it",
        100,
        schedule=removed_beside_a_copy,
    ),
    _control("finish", "the row of a removed version stays", 100),
    _control("claim", "a row becomes current while it is being removed", 4_000),
    _control("token", "a removal is finished by a coordinator that has read an earlier removal", 10_000),
    _control("order", "readers ask history, then the head", 1_000),
)
