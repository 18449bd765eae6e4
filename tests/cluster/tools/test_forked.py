"""Copied processes (`tests.support.cluster.forked`) behave like executed ones."""

import inspect
import json
import os
import random
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests import ROOT
from tests.support.cluster import forked
from tools.dev.layout import peer_environment


def facts() -> dict[str, Any]:
    """What a process can find out about itself."""
    status = Path("/proc/self/status").read_text().splitlines()
    return {
        "arguments": sys.argv,
        "directory": os.getcwd(),
        "environment": dict(os.environ),
        "command": Path("/proc/self/cmdline").read_text().rstrip("\0").split("\0"),
        "descriptors": sorted(os.listdir("/proc/self/fd")),
        "kernel": [
            line for line in status if line.startswith(("PPid", "SigB", "SigI", "SigC", "Umask", "Threads"))
        ],
        "signals": [
            str(signal.getsignal(number)) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGCHLD)
        ],
        "leads its session": os.getsid(0) == os.getpid(),
        "warnings": sys.warnoptions,
        "main": sys.modules["__main__"].__spec__.name,
    }


@pytest.mark.slow
def test_ignored_signals_are_inherited(tmp_path: Path) -> None:
    """Goal: a copied process ignores the signals that its parent ignores now, even if the parent ignored others when it
    started its first copy."""
    forked.run(
        [sys.executable, "-m", "tests.cluster.tools.test_forked"], env=peer_environment(), capture_output=True
    )
    before = signal.getsignal(signal.SIGHUP)
    try:
        for handler in (signal.SIG_IGN, signal.SIG_DFL):
            signal.signal(signal.SIGHUP, handler)
            test_a_copied_process_has_the_same_state_as_an_executed_one(tmp_path, False)
    finally:
        signal.signal(signal.SIGHUP, before)


@pytest.mark.parametrize("session", [False, True])
def test_a_copied_process_has_the_same_state_as_an_executed_one(tmp_path: Path, session: bool) -> None:
    """Goal: a copied process has the same arguments, environment, signals and exit code as an executed one."""
    words = [sys.executable, "-m", "tests.cluster.tools.test_forked", "one", "two words"]
    told: list[tuple[Any, ...]] = []
    for run in (subprocess.run, forked.run):
        ran = run(
            words, env=peer_environment() | {"TOLD": "é"}, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True,
            text=True, start_new_session=session,
        )  # fmt: skip
        told.append((ran.returncode, ran.stderr, json.loads(ran.stdout)))
    executed, copied = (facts for _, _, facts in told)
    assert {name: (fact, copied[name]) for name, fact in executed.items() if copied[name] != fact} == {}
    assert told[0] == told[1] and told[0][0] == 7 and told[0][1] == "on stderr\n"


def test_popen_has_the_private_signature_that_copying_relies_on() -> None:
    """Goal: `subprocess.Popen` passes the arguments that copies are made from. If this fails, adapt `forked.ARGUMENTS`."""
    assert tuple(inspect.signature(subprocess.Popen._execute_child).parameters) == forked.ARGUMENTS
    assert forked.IS_KNOWN


def test_copied_processes_draw_different_random_numbers() -> None:
    """Goal: copied processes draw different random numbers."""
    program = [sys.executable, "-m", "tests.cluster.tools.test_forked", "draw"]
    drawn = {forked.run(program, env=peer_environment(), capture_output=True).stdout for _ in range(3)}
    assert len(drawn) == 3


def test_settings_that_python_reads_at_its_start_take_effect() -> None:
    """Goal: settings that Python reads only at its start take effect, as such a process is executed and not copied."""
    told = forked.run(
        [sys.executable, "-m", "tests.cluster.tools.test_forked"], env=peer_environment() | {"PYTHONWARNINGS": "error"},
        capture_output=True,
    )  # fmt: skip
    assert json.loads(told.stdout)["warnings"] == ["error"]


def test_copied_peers_obey_env_and_the_latest_sitecustomize(tmp_path: Path) -> None:
    launcher = [sys.executable, "-I", "-S", forked.LAUNCHER, str(os.getpid())]
    env = ["/usr/bin/env", "-u", "ATOLL_SMTP", f"PYTHONPATH={ROOT}:{tmp_path}"]
    words = [*launcher, *env, sys.executable, "-m", "tests.cluster.tools.test_forked"]
    for mark in ("first", "second"):
        (tmp_path / "sitecustomize.py").write_text(f"import sys; sys.warnoptions.append({mark!r})")
        told = json.loads(forked.run(words, env=peer_environment(), capture_output=True).stdout)
        assert told["warnings"] == [mark] and "ATOLL_SMTP" not in told["environment"]


def test_a_missing_working_directory_raises_file_not_found(tmp_path: Path) -> None:
    """Goal: a missing working directory raises FileNotFoundError, as with `subprocess`."""
    with pytest.raises(FileNotFoundError):
        forked.run(
            [sys.executable, "-m", "tests.cluster.tools.test_forked"],
            env=peer_environment(),
            cwd=tmp_path / "none",
        )


if __name__ == "__main__":
    if sys.argv[1:] == ["draw"]:
        from peer.runtime.join import CHANCE

        print(random.random(), CHANCE.random())
        sys.exit()
    print(json.dumps(facts()))
    print("on stderr", file=sys.stderr)
    sys.exit(7)
