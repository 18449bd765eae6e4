"""`atoll sim`: runs the replication code under faults on virtual time, thousands of operations a second of real time.

`atoll sim --seeds 200` runs 200 seeds and prints which faults happened and which safeguards worked. `atoll sim --seed 17
--story` repeats one of them and prints its events. `atoll sim --unsafe h_not_durable` removes a safeguard, which the judges
must notice; `atoll sim controls` does that for each safeguard.
"""

from __future__ import annotations

import logging
import os
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, NoReturn

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table

from tools.clikit.rules import Case, needs, overrides
from tools.lab.sim.backup_controls import BACKUP_CONTROLS
from tools.lab.sim.backup_world import ENOUGH_BACKUP_SEEDS, BackupOptions, backup_totals, run_backup_seed
from tools.lab.sim.batch import ENOUGH_SEEDS, SeedResult, Totals, run_seeds
from tools.lab.sim.chunk_controls import CHUNK_CONTROLS
from tools.lab.sim.control import Control
from tools.lab.sim.founding_controls import FOUNDING_CONTROLS
from tools.lab.sim.hours import VirtualHours
from tools.lab.sim.machine_world import ENOUGH_MACHINE_SEEDS, machine_totals, run_machine_seed
from tools.lab.sim.machinefaults import MACHINE_FAULTS
from tools.lab.sim.object_batch import ENOUGH_OBJECT_SEEDS, object_totals
from tools.lab.sim.object_controls import OBJECT_CONTROLS
from tools.lab.sim.object_day import PEERS as LONG_PEERS
from tools.lab.sim.object_day import long_options
from tools.lab.sim.object_world import ObjectOptions, ObjectWorld, run_object_seed
from tools.lab.sim.register_controls import REGISTER_CONTROLS
from tools.lab.sim.result import Result
from tools.lab.sim.version_controls import VERSION_CONTROLS
from tools.lab.sim.version_world import (
    ENOUGH_VERSION_SEEDS,
    VersionOptions,
    run_version_seed,
    version_totals,
)
from tools.lab.sim.world import Options, run_seed

UNSAID = click.core.ParameterSource.DEFAULT
STORY_LINES = 60
FAULT_LINES = 12
"""At least this many of the printed lines are faults: the last ones, however long before the problem they happened."""

# The peers' warnings are about the simulated faults. This is not in `sim` below, as `atoll sim` runs only its commands.
logging.getLogger("peer").addHandler(logging.NullHandler())


def _consoles() -> tuple[Console, Console]:
    """Consoles for stdout and stderr, in this order."""
    return Console(highlight=False, soft_wrap=True), Console(stderr=True, highlight=False)


def _progress(title: str, total: int, console: Console) -> tuple[Progress, Any]:
    """A progress bar, which is shown only on a terminal, and the id of its task."""
    progress = Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TextColumn("{task.fields[note]}"),
        TimeRemainingColumn(),
        console=console,
        transient=True,
        disable=not console.is_terminal,
    )
    return progress, progress.add_task(title, total=total, note="")


def _run(results: Iterable[SeedResult], count: int, totals: Totals, stderr: Console) -> Totals:
    """Add all results to `totals`, and return it. `count`: their number, for the progress bar."""
    progress, task = _progress("seeds", count, stderr)
    with progress:
        for result in results:
            totals.add(result)
            note = f"{totals.operations:,} operations, {len(totals.bad)} bad"
            progress.update(task, advance=1, note=note)
    return totals


def _of(totals: Totals, disks: int) -> Totals:
    return (
        replace(totals, expected_faults=dict.fromkeys((*totals.expected_faults, *MACHINE_FAULTS)))
        if disks > 1
        else totals
    )


def _report(totals: Totals, elapsed_s: float, stdout: Console) -> None:
    """Print how often each expected fault and safeguard occurred, the answers, and the speed."""
    table = Table("struck", "times", "held", "times", box=None, pad_edge=False)
    faults = [(name, totals.faults[name]) for name in totals.expected_faults]
    safeguards = [(name, totals.safeguards[name]) for name in totals.expected_safeguards]
    for index in range(max(len(faults), len(safeguards))):
        left = faults[index] if index < len(faults) else ("", "")
        right = safeguards[index] if index < len(safeguards) else ("", "")
        table.add_row(left[0], str(left[1]), right[0], str(right[1]))
    stdout.print(table)
    answers = ", ".join(f"{name} {count:,}" for name, count in totals.outcomes.most_common())
    stdout.print(f"answers: {answers}")
    rate = totals.seeds / elapsed_s * 60 if elapsed_s > 0 else 0.0
    virtual = f"{totals.virtual_s:,.0f} s of virtual time, " if totals.virtual_s else ""
    stdout.print(
        f"{totals.seeds} seeds, {totals.operations:,} operations completed in {virtual}"
        f"{elapsed_s:.1f} s of real time ({rate:.0f} seeds a minute)"
    )


def tell(result: SeedResult, stdout: Console, lines: int | None = STORY_LINES) -> None:
    """Print the problems of a run, then its story (event log). A story of more than `lines` lines is cut down to the
    last faults and the last lines about the affected keys. None: print all of it."""
    for problem in result.problems:
        stdout.print(problem, markup=False)
    shown = result.lines
    if lines is not None and len(shown) > lines:
        broken = {word.rstrip(":") for problem in result.problems for word in problem.split()[:4]}
        keys = {word for word in broken if word.startswith("k")}
        faults = [at for at, line in enumerate(shown) if "!!" in line]
        touching = [
            at
            for at, line in enumerate(shown)
            if "!!" in line or "over" in line or any(f" {key} " in line for key in keys)
        ] or list(range(len(shown)))
        kept = {*faults[-FAULT_LINES:], *touching[FAULT_LINES - lines :]}
        shown = [shown[at] for at in sorted(kept)]
        stdout.print(f"the last {len(shown)} lines that touch it:", markup=False)
    for line in shown:
        stdout.print(line, markup=False)


_ONE_STORY = overrides("--story", Case("several --seeds", lambda given: given["seeds"] > 1, "--seeds"))
_DISKS = click.option(
    "--disks",
    default=1,
    show_default=True,
    type=click.IntRange(1, 8),
    help="Peers on each machine; --peers then counts machines, which also join and fail whole.",
)
OPTIONS: list[Callable[[Any], Any]] = [
    click.option(
        "--seeds", default=100, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
    ),
    click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one."),
    click.option(
        "--peers", default=3, show_default=True, type=click.IntRange(1, 30), help="Peers in each run."
    ),
    _DISKS,
    click.option(
        "--operations",
        default=520,
        type=click.IntRange(min=1),
        show_default=True,
        help="Operations to complete in each run.",
    ),
    click.option("--story", is_flag=True, help="Print all that happened in one run."),
    click.option("--messages", is_flag=True, help="With --story: print every message between peers, too."),
    click.option(
        "--unsafe",
        type=click.Choice(list(REGISTER_CONTROLS)),
        help="Remove this safeguard; try seeds from --seed on until the judges notice.",
    ),
    click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core."),
]


def with_options(command: Any) -> Any:
    """Add OPTIONS to a command: those that `atoll sim` and `atoll sim registers` share."""
    for option in reversed(OPTIONS):
        command = option(command)
    return command


@click.group(invoke_without_command=True)
@with_options
@click.pass_context
def sim(ctx: click.Context, /, **options: Any) -> None:
    """Run the replication code on virtual time under random faults, and check every answer. Without a command,
    `registers` is run."""
    if ctx.invoked_subcommand is None:
        ctx.invoke(registers, **options)


@sim.command()
@_ONE_STORY
@needs("--messages", "--story")
@overrides("--unsafe", "--peers", "--disks", "--operations")
@with_options
@click.pass_context
def registers(
    ctx: click.Context,
    seeds: int,
    seed: int | None,
    peers: int,
    disks: int,
    operations: int,
    story: bool,
    messages: bool,
    unsafe: str | None,
    jobs: int,
) -> None:
    """Simulate registers, scans, epochs and identity under random faults, and check every answer."""
    stdout, stderr = _consoles()
    options = Options(peers, operations, disks=disks)
    first = seed or 0
    if unsafe is not None:
        _without(REGISTER_CONTROLS[unsafe], first, story, stdout, seeds, details=messages)
    if story:
        _print_all(run_seed(first, options, story=True, details=messages), stdout)
    asked = ctx.get_parameter_source("seeds") or (ctx.parent and ctx.parent.get_parameter_source("seeds"))
    if seed is not None and asked in (None, UNSAID):
        seeds = 1
    started = time.monotonic()
    count = jobs or min(os.cpu_count() or 1, seeds)
    totals = _run(
        run_seeds(range(first, first + seeds), run_seed, options, count), seeds, _of(Totals(), disks), stderr
    )
    _report(totals, time.monotonic() - started, stdout)
    enough = totals.seeds >= ENOUGH_SEEDS and options.peers == 3 and disks == 1
    command = _with_given(ctx, "peers", "disks", "operations")
    _end(totals, command, lambda seed: run_seed(seed, options, story=True), enough, stdout)


def _print_all(result: Result, stdout: Console) -> NoReturn:
    """Print the whole story (event log) of one run and its problems. Then exit: 1 if the run was bad, else 0."""
    for line in result.lines:
        stdout.print(line, markup=False)
    stdout.print(f"seed {result.seed}: {result.operations} operations, digest {result.digest}")
    tell(replace(result, lines=[]), stdout)
    sys.exit(0 if result.ok else 1)


def _with_given(ctx: click.Context, *names: str) -> str:
    """The running subcommand with those of the options `names` that differ from their defaults: "objects --peers 5"."""
    defaults = {option.name: option.default for option in ctx.command.params}
    given = [name for name in names if ctx.params[name] not in (None, defaults[name])]
    return " ".join([str(ctx.command.name), *(f"--{name} {ctx.params[name]}" for name in given)])


def _end(
    totals: Totals, command: str, again: Callable[[int], SeedResult], enough: bool, stdout: Console
) -> None:
    """Print the verdict of a batch, and return if it is good.

    Exits with 1 if a seed was bad, after printing the story of the first one, which `again(seed)` runs anew. Also exits
    with 1 if `enough` seeds ran and some fault or safeguard never occurred. `command`: the subcommand and its options,
    as the hint for a replay names them.
    """
    if totals.bad:
        worst = totals.bad[0]
        stdout.print(f"{len(totals.bad)} bad seeds: {' '.join(str(bad.seed) for bad in totals.bad[:20])}")
        stdout.print(f"seed {worst.seed} (replay: atoll sim {command} --seed {worst.seed} --story):")
        tell(again(worst.seed), stdout)
        sys.exit(1)
    missing = totals.missing() if enough else []
    if missing:
        stdout.print(f"never tested in this batch: {', '.join(missing)}")
        sys.exit(1)
    stdout.print("every promise held")


@sim.command()
@_ONE_STORY
@click.option(
    "--seeds", default=20, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
)
@click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one.")
@click.option(
    "--peers", type=click.IntRange(1, 30), help="Peers in each run.  [3 to 12, drawn; 12 with --hours]"
)
@_DISKS
@click.option(
    "--hours",
    type=click.FloatRange(0.1, 240),
    help="A long run, in virtual hours; only one unless --seeds is given.",
)
@click.option("--story", is_flag=True, help="Print all that happened in one run.")
@click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core.")
@click.pass_context
def objects(
    ctx: click.Context, seeds: int, seed: int | None, peers: int | None, disks: int, hours: float | None, story: bool,
    jobs: int,
) -> None:  # fmt: skip
    """Whole objects with shared chunks, under random faults, while the ring changes and garbage is collected; every answer
    is checked. In half of the seeds an erasure code is set and changed."""
    stdout, stderr = _consoles()
    options = ObjectOptions(peers=peers) if hours is None else long_options(hours, peers or LONG_PEERS)
    options = replace(options, disks=disks)
    first = seed or 0
    if story:
        _print_all(_run_with_progress(first, options, story=True), stdout)
    if (seed is not None or hours is not None) and ctx.get_parameter_source("seeds") == UNSAID:
        seeds = 1
    started = time.monotonic()
    count = jobs or min(os.cpu_count() or 1, seeds)
    if seeds == 1:
        results = iter([_run_with_progress(first, options)])
    else:
        results = run_seeds(range(first, first + seeds), run_object_seed, options, count)
    totals = _run(results, seeds, _of(object_totals(), disks), stderr)
    _report(totals, time.monotonic() - started, stdout)
    enough = totals.seeds >= ENOUGH_OBJECT_SEEDS and peers is None and disks == 1
    command = _with_given(ctx, "peers", "disks", "hours")
    _end(totals, command, lambda seed: _run_with_progress(seed, options, story=True), enough, stdout)


def _run_with_progress(seed: int, options: ObjectOptions, story: bool = False) -> Result:
    """Run one seed in this process, and report the progress of a long run."""
    world = ObjectWorld(seed, options, story)
    with VirtualHours(world.loop, options.faulty_s + options.calm_s):
        return world.run()


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@click.option(
    "--seeds", default=5_000, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
)
@click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one.")
@click.option("--story", is_flag=True, help="Print all that happened in one run.")
@click.option(
    "--unsafe",
    type=click.Choice(list(VERSION_CONTROLS)),
    help="Leave this rule out, and try seeds from --seed on until the judge notices.",
)
@click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core.")
@click.pass_context
def versions(
    ctx: click.Context, seeds: int, seed: int | None, story: bool, unsafe: str | None, jobs: int
) -> None:
    """A model of the protocol that keeps several versions of a key. A few operations run at once, with their steps in any
    order; every answer is checked."""
    stdout, stderr = _consoles()
    first = seed or 0
    if unsafe is not None:
        _without(VERSION_CONTROLS[unsafe], first, story, stdout)
    if story:
        _print_all(run_version_seed(first, story=True), stdout)
    if seed is not None and ctx.get_parameter_source("seeds") is UNSAID:
        seeds = 1
    started = time.monotonic()
    count = jobs or min(os.cpu_count() or 1, seeds)
    batch = run_seeds(range(first, first + seeds), run_version_seed, VersionOptions(), count)
    totals = _run(batch, seeds, version_totals(), stderr)
    _report(totals, time.monotonic() - started, stdout)
    enough = totals.seeds >= ENOUGH_VERSION_SEEDS
    _end(totals, "versions", lambda seed: run_version_seed(seed, story=True), enough, stdout)


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@click.option(
    "--seeds", default=500, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
)
@click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one.")
@click.option("--story", is_flag=True, help="Print all that happened in one run.")
@click.option(
    "--unsafe",
    type=click.Choice(list(FOUNDING_CONTROLS)),
    help="Leave this rule out, and try seeds from --seed on until the judge notices.",
)
@click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core.")
@click.pass_context
def founding(
    ctx: click.Context, seeds: int, seed: int | None, story: bool, unsafe: str | None, jobs: int
) -> None:
    """Machines found a cluster while they crash and lose their volumes; there must never be two."""
    stdout, stderr = _consoles()
    first = seed or 0
    if unsafe is not None:
        _without(FOUNDING_CONTROLS[unsafe], first, story, stdout)
    if story:
        _print_all(run_machine_seed(first, story=True), stdout)
    if seed is not None and ctx.get_parameter_source("seeds") is UNSAID:
        seeds = 1
    started = time.monotonic()
    count = jobs or min(os.cpu_count() or 1, seeds)
    batch = run_seeds(range(first, first + seeds), run_machine_seed, None, count)
    totals = _run(batch, seeds, machine_totals(), stderr)
    _report(totals, time.monotonic() - started, stdout)
    enough = totals.seeds >= ENOUGH_MACHINE_SEEDS
    _end(totals, "founding", lambda seed: run_machine_seed(seed, story=True), enough, stdout)


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@click.option(
    "--seeds", default=20, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
)
@click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one.")
@click.option("--story", is_flag=True, help="Print all that happened in one run.")
@click.option(
    "--unsafe",
    type=click.Choice(list(BACKUP_CONTROLS)),
    help="Remove this safeguard, and try seeds from --seed on until the judge notices.",
)
@click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core.")
@click.pass_context
def backup(
    ctx: click.Context, seeds: int, seed: int | None, story: bool, unsafe: str | None, jobs: int
) -> None:
    """Whole peers keep a backup while they and its target fail; every claim and every deletion there is checked."""
    stdout, stderr = _consoles()
    first = seed or 0
    if unsafe is not None:
        _without(BACKUP_CONTROLS[unsafe], first, story, stdout)
    if story:
        _print_all(run_backup_seed(first, story=True), stdout)
    if seed is not None and ctx.get_parameter_source("seeds") is UNSAID:
        seeds = 1
    started = time.monotonic()
    count = jobs or min(os.cpu_count() or 1, seeds)
    batch = run_seeds(range(first, first + seeds), run_backup_seed, BackupOptions(), count)
    totals = _run(batch, seeds, backup_totals(), stderr)
    _report(totals, time.monotonic() - started, stdout)
    enough = totals.seeds >= ENOUGH_BACKUP_SEEDS
    _end(totals, "backup", lambda seed: run_backup_seed(seed, story=True), enough, stdout)


@sim.command()
def controls() -> None:
    """Remove each safeguard in turn; the simulator's checks must notice every one.

    Exit code 1 if they miss one, or if the seed that shows it also fails with the safeguard.
    """
    stdout, _ = _consoles()
    lists = (
        REGISTER_CONTROLS,
        OBJECT_CONTROLS,
        VERSION_CONTROLS,
        FOUNDING_CONTROLS,
        BACKUP_CONTROLS,
        CHUNK_CONTROLS,
    )
    results = [_is_caught(control, stdout) for named in lists for control in named.values()]
    sys.exit(0 if all(results) else 1)


def _without(
    control: Control, first: int, story: bool, stdout: Console, seeds: int = 0, **more: bool
) -> NoReturn:
    """Carry out `--unsafe`: print the story of one seed, or try seeds until one notices."""
    if story:
        _print_all(control.run(first, True, story, **more), stdout)
    sys.exit(0 if _is_caught(control, stdout, first, seeds) else 1)


def _is_caught(control: Control, stdout: Console, first: int = 0, seeds: int = 0) -> bool:
    """Print the result of `Control.hunt`. Returns True if a seed fails without the safeguard, and passes with it."""
    caught = control.hunt(first, seeds)
    if caught is None:
        stdout.print(f"{control.name}: NOT caught; without it: {control.breaks}")
        return False
    sound = not control.run(caught.seed, unsafe=False).problems
    verdict = "sound with it" if sound else "but BROKEN with it as well"
    tried = caught.seed - first + 1
    stdout.print(f"{control.name}: caught by seed {caught.seed} ({tried} tried), {verdict}; {control.breaks}")
    stdout.print(f"  {caught.problem.splitlines()[0]}", markup=False)
    return sound
