"""`python -m tests.support.power.coverage COMMAND...` runs a command that calls pytest, and reports its coverage."""

import ast
import json
import os
import shutil
import subprocess
import sys
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import astuple
from pathlib import Path
from typing import NamedTuple

import msgpack

from tests import ROOT
from tests.support.power.probes import Probe, add_probes, sources, store

RESULTS = ROOT / "build" / "coverage"


class Recorded(NamedTuple):
    test: str
    seconds: float
    hits: bytes
    """For each probe, 1 if the test reached it."""


def measure(command: list[str], paths: list[str], results: Path) -> int:
    """Run the command with probes in these source files. Returns its exit code."""
    shutil.rmtree(results, ignore_errors=True)
    probes: list[Probe] = []
    for path in paths:
        tree = ast.parse((ROOT / path).read_bytes())
        add_probes(path, tree, probes)
        store(path, tree, results / "bytecode")
    (results / "probes.json").write_text(json.dumps([astuple(probe) for probe in probes]))
    environment = {
        "PYTHONPYCACHEPREFIX": str(results / "bytecode"),
        "PYTEST_PLUGINS": "tests.support.power.recorder",
        "TEST_HITS": str(results),
    }
    return subprocess.call(command, env=os.environ | environment)


def probes_of(results: Path) -> list[Probe]:
    return [Probe(*fields) for fields in json.loads((results / "probes.json").read_text())]


def tests_of(results: Path) -> Iterator[Recorded]:
    for path in sorted(results.glob("*.tests")):
        with path.open("rb") as file:
            for test, seconds, hits in msgpack.Unpacker(file):
                yield Recorded(test, seconds, zlib.decompress(hits))


def report(results: Path) -> None:
    reached = 0
    for recorded in tests_of(results):
        reached |= int.from_bytes(recorded.hits, "little")
    probes = probes_of(results)
    packages: dict[str, Counter] = defaultdict(Counter)
    with (results / "missed.txt").open("w") as missed:
        for probe, hit in zip(probes, reached.to_bytes(len(probes), "little"), strict=True):
            for package in ("all", "/".join(probe.path.split("/")[:-1][:2])):
                packages[package].update({(probe.kind, hit): 1, ("statement", hit): len(probe.statements)})
            if not hit and probe.kind != "block":
                print(f"{probe.path}:{probe.line}: {probe.kind}", file=missed)
    print(f"{'':20}{'functions':>20}{'statements':>20}{'branches':>20}")
    for package, counts in sorted(packages.items()):
        shares = (_share(counts[kind, 1], counts[kind, 0]) for kind in ("function", "statement", "branch"))
        print(f"{package:20}", *shares, sep="")
    print(f"What no test reached: {missed.name}")


def _share(reached: int, missed: int) -> str:
    return f"{reached / (reached + missed or 1):10.1%} of {reached + missed:6,}"


if __name__ == "__main__":
    code = measure(sys.argv[1:], list(sources()), RESULTS)
    report(RESULTS)
    sys.exit(code)
