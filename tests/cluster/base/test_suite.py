"""Goal: the suite reports no false success, and its measuring tools tell the truth."""

import ast
import os
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.power import coverage
from tests.support.power.mutants import covering, verdict
from tests.support.power.mutations import mutations

VERDICTS = """
import asyncio, pytest
def test_program(): pytest.skip("strace: install with: make test-deps")
def test_mkfs(): pytest.skip("cannot make a disk here: [Errno 2] No such file or directory: 'mkfs.ext4'")
def test_here(): pytest.skip("strace is missing here")
@pytest.mark.xfail
def test_known(): assert False
def test_root(): pytest.skip("mounting a small disk needs root")
@pytest.mark.slow
def test_slow(): pytest.skip("strace is missing")
@pytest.mark.timeout(1)
def test_hang():
    def spin():
        while True: pass
    async def main():
        asyncio.get_running_loop().call_soon(spin)
        await asyncio.Event().wait()
    asyncio.run(main())
"""
KILLED = """
import subprocess, sys
def test_idle(): pass
def test_killed():
    program = "import os, peer.base.rootkey as key; print(key.new_root_key()[0], flush=True); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-c", program], capture_output=True).stdout.startswith(b"AK")
"""


def test_a_missing_program_and_a_hang_fail(tmp_path):
    (tmp_path / "test_a.py").write_text(VERDICTS)
    (tmp_path / "test_b.py").write_text("import pytest; pytest.importorskip('nothing_such')")
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-v",
        "--continue-on-collection-errors",
        "-p",
        "tests.support.targets",
    ]
    environment = os.environ | {"PYTEST_ADDOPTS": "", "PYTEST_PLUGINS": ""}
    printed = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True).stdout
    for line in ("program FAILED", "mkfs FAILED", "root SKIPPED", "slow SKIPPED", "hang FAILED"):
        assert f"test_{line}" in printed
    assert all(line in printed for line in ("test_here FAILED", "test_known XFAIL", "ERROR test_b.py"))


@pytest.mark.slow
def test_a_killed_process_is_measured_and_catches_its_mutant(tmp_path):
    path, results, test = "peer/base/rootkey.py", tmp_path / "results", tmp_path / "test_a.py"
    test.write_text(KILLED)
    assert coverage.measure([sys.executable, "-m", "pytest", test], [path], results) == 0
    mutation = next(mutations(ast.parse((ROOT / path).read_text())))
    (reached,) = covering(
        path, mutation.statement, coverage.probes_of(results), list(coverage.tests_of(results))
    )
    assert reached.endswith("::test_killed")
    assert verdict(path, mutation, [f"{test}::test_killed"], results / "bytecode").startswith("caught")
    assert verdict(path, mutation, [f"{test}::test_idle"], results / "bytecode") == "survived"
