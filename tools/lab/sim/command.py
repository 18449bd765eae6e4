"""`atoll sim`: runs the replication code under faults on virtual time, thousands of operations a second of real time.

`atoll sim --seeds 200` runs 200 seeds and prints which faults happened and which safeguards worked. `atoll sim --seed 17
--story` repeats one of them and prints its events. `atoll sim --unsafe h_not_durable` removes a safeguard, which the judges
must notice; `atoll sim controls` does that for each safeguard.
"""

import logging
import os
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from itertools import zip_longest
from typing import Any, NoReturn

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table

from tools.clikit.rules import Case, needs, overrides
from tools.lab.sim.backup.controls import BACKUP_CONTROLS
from tools.lab.sim.backup.world import ENOUGH_BACKUP_SEEDS, backup_totals, run_backup_seed
from tools.lab.sim.batch import ENOUGH_SEEDS, Totals, run_seeds
from tools.lab.sim.chunks.controls import CHUNK_CONTROLS
from tools.lab.sim.control import Control
from tools.lab.sim.faults import minority
from tools.lab.sim.faults.zones import MACHINE_FAULTS
from tools.lab.sim.founding.controls import FOUNDING_CONTROLS
from tools.lab.sim.founding.world import ENOUGH_MACHINE_SEEDS, machine_totals, run_machine_seed
from tools.lab.sim.hours import VirtualHours
from tools.lab.sim.limits import REGISTER_LIMITS, SMALL, names_of
from tools.lab.sim.machine.result import Result
from tools.lab.sim.objects.controls import OBJECT_CONTROLS
from tools.lab.sim.objects.day import PEERS as LONG_PEERS
from tools.lab.sim.objects.day import long_options
from tools.lab.sim.objects.expected import ENOUGH_OBJECT_SEEDS, object_totals
from tools.lab.sim.objects.world import MINORITY, ObjectOptions, ObjectWorld, run_object_seed
from tools.lab.sim.registers.controls import REGISTER_CONTROLS
from tools.lab.sim.registers.world import Options, run_seed
from tools.lab.sim.versions.controls import VERSION_CONTROLS
from tools.lab.sim.versions.world import (
    ENOUGH_VERSION_SEEDS,
    run_version_seed,
    version_totals,
)

UNSAID = click.core.ParameterSource.DEFAULT
Decorator = Callable[[Any], Any]
RunSeed = Callable[..., Result]
"""(seed, options, story=False)"""
STORY_LINES = 60
FAULT_LINES = 12
"""At least this many of the printed lines are faults: the last ones, however long before the problem they happened."""

# The peers' warnings are about the simulated faults. This is not in `sim` below, as `atoll sim` runs only its commands.
logging.getLogger("peer").addHandler(logging.NullHandler())


def _stdout() -> Console:
    return Console(highlight=False, soft_wrap=True)


def _add_all(results: Iterable[Result], count: int, totals: Totals) -> None:
    """Add `count` results to `totals`, with a progress bar if stderr is a terminal."""
    stderr = Console(stderr=True, highlight=False)
    columns = TextColumn("seeds"), BarColumn(), MofNCompleteColumn(), TextColumn("{task.description}")
    progress = Progress(
        *columns, TimeRemainingColumn(), console=stderr, transient=True, disable=not stderr.is_terminal
    )
    task = progress.add_task("", total=count)
    with progress:
        for result in results:
            totals.add(result)
            note = f"{totals.operations:,} operations, {len(totals.bad)} bad"
            progress.update(task, advance=1, description=note)


def _report(totals: Totals, elapsed_s: float, stdout: Console) -> None:
    """Print how often each expected fault and safeguard occurred, the answers, and the speed."""
    table = Table("struck", "times", "held", "times", box=None, pad_edge=False)
    faults = [(name, totals.faults[name]) for name in totals.expected_faults]
    safeguards = [(name, totals.safeguards[name]) for name in totals.expected_safeguards]
    for left, right in zip_longest(faults, safeguards, fillvalue=("", "")):
        table.add_row(*map(str, (*left, *right)))
    stdout.print(table)
    if never := totals.never_reached():
        stdout.print(f"limits never reached: {', '.join(never)}")
    answers = ", ".join(f"{name} {count:,}" for name, count in totals.outcomes.most_common())
    stdout.print(f"answers: {answers}")
    rate = totals.seeds / elapsed_s * 60 if elapsed_s > 0 else 0.0
    virtual = f"{totals.virtual_s:,.0f} s of virtual time, " if totals.virtual_s else ""
    stdout.print(
        f"{totals.seeds} seeds, {totals.operations:,} operations completed in {virtual}"
        f"{elapsed_s:.1f} s of real time ({rate:.0f} seeds a minute)"
    )


def tell(result: Result, stdout: Console, lines: int | None = STORY_LINES) -> None:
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


def _print_all(result: Result, stdout: Console) -> NoReturn:
    """Print the whole story (event log) of one run and its problems. Then exit: 1 if the run was bad, else 0."""
    for line in result.lines:
        stdout.print(line, markup=False)
    stdout.print(f"seed {result.seed}: {result.operations} operations, digest {result.digest}")
    tell(replace(result, lines=[]), stdout)
    sys.exit(0 if result.ok else 1)


def _without(ctx: click.Context, controls: Mapping[str, Control], seeds: int = 0, **more: bool) -> None:
    """If `--unsafe` is given, print the story of one seed, or try seeds until one notices. Then exit."""
    if (name := ctx.params["unsafe"]) is not None:
        first = ctx.params["seed"] or 0
        if ctx.params["story"]:
            _print_all(controls[name].run(first, True, True, **more), _stdout())
        sys.exit(0 if _is_caught(controls[name], _stdout(), first, seeds) else 1)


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


def _simulate(
    ctx: click.Context,
    run: RunSeed,
    options: object,
    totals: Totals,
    enough: int | None,
    alone: RunSeed | None = None,
) -> None:
    """Run the seeds that the command's options ask for, and print the verdict. `alone` replaces `run` for a single seed.

    Exits with 1 if a seed was bad, after printing the story of the first one. Also exits with 1 if `enough` seeds ran
    and some fault or safeguard that `totals` expects never occurred.
    """
    given, stdout, alone = ctx.params, _stdout(), alone or run
    first, seeds = given["seed"] or 0, given["seeds"]
    if given["story"]:
        _print_all(alone(first, options, story=True), stdout)
    asked = ctx.get_parameter_source("seeds") or (ctx.parent and ctx.parent.get_parameter_source("seeds"))
    if (given["seed"] is not None or given.get("hours")) and asked in (None, UNSAID):
        seeds = 1
    if given.get("minority"):
        totals = Totals(minority.EXPECTED_FAULTS, minority.EXPECTED_SAFEGUARDS, totals.expected_limits)
    elif given.get("disks", 1) > 1:
        totals.expected_faults, enough = dict.fromkeys((*totals.expected_faults, *MACHINE_FAULTS)), None
    started, jobs = time.monotonic(), min(given["jobs"] or os.cpu_count() or 1, seeds)
    _add_all(
        run_seeds(range(first, first + seeds), run if seeds > 1 else alone, options, jobs), seeds, totals
    )
    _report(totals, time.monotonic() - started, stdout)
    if totals.bad:
        worst = totals.bad[0].seed
        stdout.print(f"{len(totals.bad)} bad seeds: {' '.join(str(bad.seed) for bad in totals.bad[:20])}")
        stdout.print(f"seed {worst} (replay: atoll sim {_with_given(ctx)} --seed {worst} --story):")
        tell(alone(worst, options, story=True), stdout)
        sys.exit(1)
    if enough is not None and totals.seeds >= enough and (missing := totals.missing()):
        stdout.print(f"never tested in this batch: {', '.join(missing)}")
        sys.exit(1)
    stdout.print("every promise held")


def _with_given(ctx: click.Context) -> str:
    """The subcommand with the options that shape a run, if they differ from their defaults: "objects --peers 5"."""
    defaults = {option.name: option.default for option in ctx.command.params}
    names = [name for name in ("peers", "disks", "operations", "hours", "limits") if name in defaults]
    given = [name for name in names if ctx.params[name] not in (None, defaults[name])]
    flags = ["--minority"] if ctx.params.get("minority") else []
    return " ".join([str(ctx.command.name), *flags, *(f"--{name} {ctx.params[name]}" for name in given)])


def _options(seeds: int, shaping: Iterable[Decorator] = (), *more: Decorator) -> Decorator:
    """The options of a simulator that runs `seeds` seeds by default. `shaping` come before --story, `more` after it."""
    options = [
        click.option(
            "--seeds", default=seeds, type=click.IntRange(min=1), show_default=True, help="How many seeds to run."
        ),
        click.option("--seed", type=int, help="Run only this seed; with --seeds, the first one."),
        *shaping,
        click.option("--story", is_flag=True, help="Print all that happened in one run."),
        *more,
        click.option("--jobs", default=0, type=click.IntRange(min=0), help="Processes; 0 is one for each core."),
    ]  # fmt: skip

    def add(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def _unsafe(controls: Mapping[str, Control]) -> Decorator:
    text = "Remove this safeguard; try seeds from --seed on until the judges notice."
    return click.option("--unsafe", type=click.Choice(list(controls)), help=text)


_ONE_STORY = overrides("--story", Case("several --seeds", lambda given: given["seeds"] > 1, "--seeds"))
_DISKS = click.option(
    "--disks",
    default=1,
    show_default=True,
    type=click.IntRange(1, 8),
    help="Peers on each machine; --peers then counts machines, which also join and fail whole.",
)
_PEERS = click.option(
    "--peers", default=3, show_default=True, type=click.IntRange(1, 30), help="Peers in each run."
)
_OPERATIONS = click.option(
    "--operations",
    default=520,
    type=click.IntRange(min=1),
    show_default=True,
    help="Operations to complete in each run.",
)
_MESSAGES = click.option(
    "--messages", is_flag=True, help="With --story: print every message between peers, too."
)
_MINORITY = click.option(
    "--minority", is_flag=True, help="Faults strike only a minority of the peers, and no request may fail."
)
_SMALL_SHARES = {"drawn": SMALL, "small": 1.0, "real": 0.0}
_LIMITS = click.option(
    "--limits",
    type=click.Choice(list(_SMALL_SHARES)),
    default="drawn",
    show_default=True,
    help="Whether pages, batches, queues and caches are tiny; if drawn, in half of the seeds.",
)
_OF_REGISTERS = _options(
    100, (_PEERS, _DISKS, _OPERATIONS, _MINORITY, _LIMITS), _MESSAGES, _unsafe(REGISTER_CONTROLS)
)


@click.group(invoke_without_command=True)
@_OF_REGISTERS
@click.pass_context
def sim(ctx: click.Context, /, **options: Any) -> None:
    """Run the replication code on virtual time under random faults, and check every answer. Without a command,
    `registers` is run."""
    if ctx.invoked_subcommand is None:
        ctx.invoke(registers, **options)


@sim.command()
@_ONE_STORY
@needs("--messages", "--story")
@overrides("--unsafe", "--peers", "--disks", "--operations", "--minority", "--limits")
@_OF_REGISTERS
@click.pass_context
def registers(
    ctx: click.Context, /, peers: int, disks: int, operations: int, messages: bool, **given: Any
) -> None:
    """Simulate registers, scans, epochs and identity under random faults, and check every answer."""
    _without(ctx, REGISTER_CONTROLS, given["seeds"], details=messages)
    run = partial(run_seed, details=True) if messages else run_seed
    options = Options(
        peers, operations, disks=disks, minority=given["minority"], small=_SMALL_SHARES[given["limits"]]
    )
    totals = Totals(expected_limits=names_of(REGISTER_LIMITS))
    _simulate(ctx, run, options, totals, ENOUGH_SEEDS if peers == 3 else None)


_ANY_PEERS = click.option(
    "--peers", type=click.IntRange(1, 30), help="Peers in each run.  [3 to 12, drawn; 12 with --hours]"
)
_HOURS = click.option(
    "--hours",
    type=click.FloatRange(0.1, 240),
    help="A long run, in virtual hours; only one unless --seeds is given.",
)


@sim.command()
@_ONE_STORY
@overrides("--hours", "--minority", "--limits")
@_options(20, (_ANY_PEERS, _DISKS, _HOURS, _MINORITY, _LIMITS))
@click.pass_context
def objects(ctx: click.Context, /, peers: int | None, disks: int, hours: float | None, **given: Any) -> None:
    """Whole objects with shared chunks, under random faults, while the ring changes and garbage is collected; every answer
    is checked. In half of the seeds an erasure code is set and changed."""
    usual = MINORITY if given["minority"] else ObjectOptions()
    usual = replace(usual, peers=peers, small=_SMALL_SHARES[given["limits"]])
    options = usual if hours is None else long_options(hours, peers or LONG_PEERS)
    enough = ENOUGH_OBJECT_SEEDS if peers is None else None
    _simulate(
        ctx, run_object_seed, replace(options, disks=disks), object_totals(), enough, _run_with_progress
    )


def _run_with_progress(seed: int, options: ObjectOptions, story: bool = False) -> Result:
    """Run one seed in this process, and report the progress of a long run."""
    world = ObjectWorld(seed, options, story)
    with VirtualHours(world.loop, options.faulty_s + options.calm_s):
        return world.run()


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@_options(5_000, (), _unsafe(VERSION_CONTROLS))
@click.pass_context
def versions(ctx: click.Context, /, **_: Any) -> None:
    """A model of the protocol that keeps several versions of a key. A few operations run at once, with their steps in any
    order; every answer is checked."""
    _without(ctx, VERSION_CONTROLS)
    _simulate(ctx, run_version_seed, None, version_totals(), ENOUGH_VERSION_SEEDS)


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@_options(500, (), _unsafe(FOUNDING_CONTROLS))
@click.pass_context
def founding(ctx: click.Context, /, **_: Any) -> None:
    """Machines found a cluster while they crash and lose their volumes; there must never be two."""
    _without(ctx, FOUNDING_CONTROLS)
    _simulate(ctx, run_machine_seed, None, machine_totals(), ENOUGH_MACHINE_SEEDS)


@sim.command()
@_ONE_STORY
@overrides("--unsafe", "--seeds")
@_options(20, (), _unsafe(BACKUP_CONTROLS))
@click.pass_context
def backup(ctx: click.Context, /, **_: Any) -> None:
    """Whole peers keep a backup while they and its target fail; every claim and every deletion there is checked."""
    _without(ctx, BACKUP_CONTROLS)
    _simulate(ctx, run_backup_seed, None, backup_totals(), ENOUGH_BACKUP_SEEDS)


@sim.command()
def controls() -> None:
    """Remove each safeguard in turn; the simulator's checks must notice every one.

    Exit code 1 if they miss one, or if the seed that shows it also fails with the safeguard.
    """
    stdout = _stdout()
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
