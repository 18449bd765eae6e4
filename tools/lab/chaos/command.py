"""`atoll chaos`: faults on a cluster founded for the run, under load; every acknowledged object is verified at the end."""

import signal
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

import click

from peer.base.words import seconds_text
from tools.clikit.common_options import current, lists
from tools.clikit.output import Column, clean, emit_one, print_table, size_text, write
from tools.clikit.rules import needs, overrides
from tools.clikit.session import note
from tools.lab.chaos.faults import FAULTS
from tools.lab.chaos.figures import OBJECTS, Line, measure
from tools.lab.chaos.run import ChaosResult, Plan, Run

FAILED = 1
_COLUMNS = (
    Column("FAULT", lambda one: one.fault),
    Column("PEER", lambda one: one.peer),
    Column("HELD", lambda one: seconds_text(one.held_s), right=True),
    Column(
        "HEALED IN", lambda one: "never" if one.healed_s is None else seconds_text(one.healed_s), right=True
    ),
    Column("LACKED", lambda one: size_text(one.lacking_bytes), right=True),
    Column("MOVED", lambda one: size_text(one.moved_bytes), right=True),
    Column("SLOW", lambda one: str(one.slow), right=True),
)
_FIGURES = (
    Column("FIGURE", lambda one: one.what),
    Column(
        "MEASURED",
        lambda one: "never" if one.measured is None else f"{one.measured:.4g} {one.unit}".strip(),
        right=True,
    ),
    Column("AIM", lambda one: f"{'≥' if one.higher else '≤'} {one.aim:g} {one.unit}".strip(), right=True),
    Column("", lambda one: "" if one.reached else "MISSED"),
)


@click.command()
@overrides(
    "--figures",
    "--peers",
    "--clients",
    "--keys",
    "--seconds",
    "--hold",
    "--fault",
    "--seed",
    "--quick",
    "--code",
)
@needs("--objects", "--figures")
@click.option("--peers", type=click.IntRange(3, 12), default=3, show_default=True)
@click.option(
    "--code", metavar="auto|K+M", help="An erasure code, which needs K+M peers; objects are larger then."
)
@click.option("--clients", type=click.IntRange(1, 64), default=4, show_default=True, help="Clients at once.")
@click.option(
    "--keys", type=click.IntRange(1, 100_000), default=60, show_default=True, help="Keys of each client."
)
@click.option(
    "--seconds",
    type=click.FloatRange(0, 86_400),
    default=60.0,
    show_default=True,
    help="Begin faults for this long.",
)
@click.option(
    "--hold", type=click.FloatRange(0.5, 3600), default=6.0, show_default=True, help="Seconds a fault lasts."
)
@click.option(
    "--fault",
    "faults",
    type=click.Choice(list(FAULTS)),
    multiple=True,
    help="Only these faults.  [default: all]",
)
@click.option("--seed", type=int, default=1, show_default=True, help="Chooses peers and faults.")
@click.option(
    "--port",
    type=click.IntRange(1024, 65_000),
    default=7500,
    show_default=True,
    help="First port of the first peer.",
)
@click.option(
    "--scratch",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    default=".",
    help="Directory for the data.",
)
@click.option("--quick", is_flag=True, help="Do not kill each peer once more at the end.")
@click.option("--figures", is_flag=True, help="Measure the figures of healing instead; see below.")
@click.option(
    "--objects", type=click.IntRange(100, 1_000_000), default=OBJECTS, show_default=True,
    help="For --figures: objects of 256 KiB on five peers.",
)  # fmt: skip
@lists
def chaos(
    peers: int, clients: int, keys: int, seconds: float, hold: float, faults: tuple[str, ...], seed: int, port: int,
    scratch: Path, quick: bool, figures: bool, objects: int, code: str | None = None,
) -> int:  # fmt: skip
    """Kill, freeze, cut off, corrupt, wipe, fill and hamper peers of a new local cluster, under load.

    One fault at a time, each at least once; after each the cluster must heal by itself. At the end every acknowledged
    object is read through every peer, `status` must agree with an audit of the data directories, and (unless --quick)
    every object must stay readable while each peer in turn is killed. Half of the keys are encrypted and keep versions.
    A backup runs all the time, and must restore the same objects into a new cluster. From --seconds 1200 on, the peers'
    memory must stay as after ten minutes. Exit 1 if anything was wrong.

    `drop` needs root and `ip`; `full`, `slow` and `readonly` need root and mkfs.ext4, `slow` also the kernel's limits of
    writes, `readonly` also chattr. Faults that this machine does not allow are left out and named. Everything is removed
    at the end.

    With --figures: three peers under a mixed load lose one (killed, frozen, cut off if `drop` is possible), which comes
    back after 10,000 objects were written; then five peers lose one for good, idle and under load. The measured figures
    are printed beside their aims. Exit 1 also if an aim is missed. With the default --objects this takes about eight
    minutes and 18 GB below --scratch. Of the options that shape a run, only --port, --objects and --scratch apply.
    """
    # run the clean-up on SIGTERM, too: disks are mounted and networks exist
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    plan = Plan(
        peers=peers, clients=clients, keys=keys, seconds=seconds, hold_s=hold, seed=seed, port=port,
        faults=faults or tuple(FAULTS), kill_each=not quick, code=code or "",
    )  # fmt: skip
    with tempfile.TemporaryDirectory(prefix="atoll-chaos-", dir=scratch) as name:
        directory = Path(name).absolute()
        if figures:
            return _show_figures(*measure(directory, objects, port, _say))
        outcome = Run(plan, directory, _say).run()
    _show(outcome)
    return 0 if outcome.ok else FAILED


def _say(text: str) -> None:
    note(clean(text))


def _show_figures(lines: list[Line], problems: list[str]) -> int:
    """Print the figures of healing in the chosen output format; a table is followed by at most 20 problems. Returns 1 if
    something was wrong or an aim was missed."""
    good = not problems and all(line.reached for line in lines)
    if current().output != "table":
        figures = [asdict(line) | {"reached": line.reached} for line in lines]
        emit_one({"figures": figures, "problems": problems, "ok": good}, "ok" if good else "failed", [])
        return 0 if good else FAILED
    print_table(_FIGURES, [[column.text(line) for column in _FIGURES] for line in lines])
    for problem in problems[:20]:
        write(f"PROBLEM: {clean(problem)}")
    return 0 if good else FAILED


def _show(outcome: ChaosResult) -> None:
    """Print the outcome in the chosen output format. As a table it has the faults, the totals, the faults that were
    left out, and at most 20 problems."""
    if current().output != "table":
        emit_one(asdict(outcome) | {"ok": outcome.ok}, "ok" if outcome.ok else "failed", [])
        return
    failures = ", ".join(f"{count} {word}" for word, count in sorted(outcome.failures.items())) or "none"
    lines = [
        ("operations", str(outcome.operations)),
        ("answered in time", f"{100 * outcome.availability:.3f} %"),
        ("failures", failures),
        ("longest outage", f"{outcome.longest_outage_s:.2f} s"),
        ("objects verified", str(outcome.verified)),
        ("restored unchanged", str(outcome.restored)),
        (
            "audits of the disks",
            f"{outcome.audits}; status reported health too early by {outcome.status_ahead_s:.1f} s at most",
        ),
    ]
    if outcome.code:
        lines.append((f"chunks as {outcome.code}", str(outcome.coded)))
    for name, (early, late) in outcome.memory.items():
        lines.append(
            (f"memory of {name}", f"{size_text(early)} after ten minutes, {size_text(late)} in the end")
        )
    print_table(_COLUMNS, [[column.text(one) for column in _COLUMNS] for one in outcome.struck])
    write("")
    emit_one({}, "", lines)
    for fault, why in outcome.skipped.items():
        write(f"left out: {fault}: {clean(why)}")
    for problem in outcome.problems[:20]:
        write(f"PROBLEM: {clean(problem)}")
    if len(outcome.problems) > 20:
        write(f"and {len(outcome.problems) - 20} more problems")
    sys.stdout.flush()
