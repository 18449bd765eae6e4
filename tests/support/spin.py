"""Runs Spin on a model in tests/spec. A search either ends with a verdict, or raises `Incomplete`."""

import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path
from typing import NamedTuple

from tests import ROOT

MODELS = ROOT / "tests" / "spec"
DEADLINE_S = 3600
CUT_SHORT = ("max search depth too small", "MEMLIM", "out of memory", "Search not completed", "Interrupted")


class Incomplete(Exception):
    """The search neither covered all states nor found a violated assertion."""


class Search(NamedTuple):
    bounds: str = ""
    """The model's constants, such as "BALLOTS=2 PURGE"."""
    exact: bool = True
    """False for hash compaction, which needs less memory, but may take two states for one."""
    large: bool = False
    """Too long for CI: it belongs to the soak."""


class Verdict(NamedTuple):
    violated: str | None
    """The assertion, as Spin prints it."""
    states: int


class Plan(NamedTuple):
    """The searches in one model, from the TOML file beside it."""

    holds: list[Search]
    """With all rules on, these find no violation."""
    controls: dict[str, Search]
    """By rule: without it, this search finds one."""
    no_control: dict[str, str]
    """By rule: why no search finds a violation without it."""
    goals: dict[str, Search]
    """By goal: this search reaches it."""


def plan_of(model: str) -> Plan:
    plan = tomllib.loads((MODELS / f"{model}.toml").read_text())
    return Plan(
        holds=[Search(**search) for search in plan["holds"]],
        controls={rule: Search(**search) for rule, search in plan["controls"].items()},
        no_control=plan.get("no_control", {}),
        goals={goal: Search(**search) for goal, search in plan["goals"].items()},
    )


def declared(model: str, kind: str) -> set[str]:
    """The names in the model's `mtype:rule` or `mtype:goal`."""
    text = re.sub(r"(?s)/\*.*?\*/", "", (MODELS / f"{model}.pml").read_text())
    return set(re.findall(r"\w+", " ".join(re.findall(rf"mtype:{kind} = {{([^}}]*)}}", text))))


def check(
    model: str,
    search: Search,
    without: str = "0",
    show: str = "0",
    max_depth: int = 100_000,
    max_memory_mib: int = 8000,
) -> Verdict:
    """Search the model, perhaps `without` one rule, or to `show` a run that reaches a goal."""
    settable = re.findall(r"#ifn?def (\w+)", (MODELS / f"{model}.pml").read_text())
    for bound in search.bounds.split():
        if bound.partition("=")[0] not in settable:
            raise ValueError(f"{model}.pml has no constant {bound}")
    constants = [*search.bounds.split(), f"WITHOUT={without}", f"SHOW={show}"]
    # The optimiser takes longer than a search that soon finds what it looks for.
    is_short = (without, show) != ("0", "0") and not search.large
    # Partial order reduction would only cost time, as all steps touch shared variables.
    options = [
        "-O0" if is_short else "-O1",
        "-w",
        "-DSAFETY",
        "-DNOFAIR",
        "-DNOREDUCE",
        f"-DMEMLIM={max_memory_mib}",
    ]
    if not search.exact:
        options.append("-DHC4")
    with tempfile.TemporaryDirectory() as folder:
        for name in (f"{model}.pml", "rules.h"):
            shutil.copy(MODELS / name, folder)
        _run(folder, "spin", *(f"-D{constant}" for constant in constants), "-a", f"{model}.pml")
        _run(folder, "cc", *options, "-o", "pan", "pan.c")
        # -E: a process may wait for ever, as for a lost message. -w: the size of the hash table, which grows.
        size = "-w26" if search.large else "-w20"
        return read_report(_run(folder, "./pan", "-E", "-n", size, f"-m{max_depth}"))


def read_report(report: str) -> Verdict:
    """The verifier exits with 0 whatever it finds, also if it gave up."""
    stored = re.search(r"([\d.e+]+) states, stored", report)
    violated = re.search(r"assertion violated (.*) \(at depth", report)
    if stored and violated and "invalid array index" not in violated[1]:
        return Verdict(violated[1].strip(), int(float(stored[1])))
    if not stored or "errors: 0" not in report or any(words in report for words in CUT_SHORT):
        raise Incomplete(report)
    return Verdict(None, int(float(stored[1])))


def _run(folder: str | Path, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=DEADLINE_S)
    if done.returncode:
        raise Incomplete(f"{command[0]} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr
