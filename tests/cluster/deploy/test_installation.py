"""A program whose Python goes away: what the running service notices and sends, and what the command says afterwards."""

import itertools
import os
import subprocess
import sys
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Message

from peer.health.status.local.installation import CHECK_INTERVAL_S, PROBE_CODE, RETRY_S, Installation
from tests import ROOT
from tests.support.api.webhook_world import Hook
from tests.support.cluster.machine_world import MachineWorld
from tests.support.ports import free_port
from tests.support.waiting import wait_until

WORKS = f'exec "{sys.executable}" "$@"'
LACKS_PACKAGES = f'exec "{sys.executable}" -S "$@"'
"""As when `python3` becomes another version, which looks for packages in another folder."""


def program(path: Path, script: str) -> Path:
    path.parent.mkdir(exist_ok=True)
    (new := path.with_suffix(".new")).write_text(f"#!/bin/sh\n{script}\n")
    new.chmod(0o755)
    return new.replace(path)


def await_problem(installation: Installation, words: str, times: itertools.count) -> None:
    def holds() -> bool:
        problem = installation.problem(next(times))
        return words in problem and bool(words) == bool(problem)

    wait_until(holds, f"the problem is {words!r}")


def test_each_cause_is_noticed_and_so_is_its_end(tmp_path: Path) -> None:
    python, own, libraries = (program(tmp_path / name, WORKS) for name in ("python", "own", "libraries"))
    lacking = tmp_path / "lacking"
    program(python, usual := f"[ ! -e {lacking} ] || exit 127")
    installation, times = Installation(str(python), str(own), [str(libraries)]), itertools.count(step=RETRY_S)
    for change, words in (
        (python.unlink, "its Python is gone"),
        (lambda: program(python, LACKS_PACKAGES), "has changed"),
        (lambda: program(python, WORKS), ""),
        (own.unlink, "its files are gone"),
        (lambda: (program(python, usual), own.touch()), ""),
        (lambda: (lacking.touch(), libraries.unlink()), "is broken"),
        (lacking.unlink, ""),  # no watched file changes
    ):
        change()
        await_problem(installation, words, times)


def test_a_trial_needs_a_change_and_one_that_is_killed_is_repeated(tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    python = program(tmp_path / "python", f"echo >> {runs}")
    installation, times = Installation(str(python), __file__, []), itertools.count(step=CHECK_INTERVAL_S)
    assert not any(installation.problem(next(times)) for _ in range(100)) and not runs.exists()
    program(python, f"echo >> {runs}; kill -9 $$")

    def is_repeated() -> bool:
        assert not installation.problem(next(times))
        return runs.exists() and len(runs.read_text()) > 2

    wait_until(is_repeated)


@pytest.mark.parametrize("fault", ["", "python", "stdlib", "packages"])
def test_the_command_runs_atoll_or_names_the_two_commands(tmp_path: Path, fault: str) -> None:
    text = (ROOT / "deploy/launcher.sh").read_text()
    assert PROBE_CODE in text
    launcher = program(tmp_path / "bin/atoll", text.replace("@HOME@", str(tmp_path)))
    program(tmp_path / "libexec/atoll", 'printf "%s|" "$@"; exit 7')
    if fault != "python":
        program(tmp_path / "bin/python", LACKS_PACKAGES if fault == "packages" else WORKS)
    (tmp_path / ".stdlib").symlink_to("gone" if fault == "stdlib" else os.__file__)
    (tmp_path / ".installed").write_text("/home/ann/my clone\n")
    for word, code in {"serve": 2, **({} if fault == "packages" else {"status": 1})}.items():
        done = subprocess.run([launcher, word, "a b"], capture_output=True, text=True, timeout=120)
        if fault:
            assert done.stderr.endswith("/home/ann/my clone):\n  sudo make install\n  sudo atoll setup\n")
        assert (done.returncode, done.stdout) == ((code, "") if fault else (7, f"{word}|a b|"))


@pytest.mark.parametrize(("signal", "code"), [("KILL", 1), ("ABRT", 2)])
def test_the_service_is_tried_again_only_if_its_python_was_killed(
    tmp_path: Path, signal: str, code: int
) -> None:
    text = (ROOT / "deploy/launcher.sh").read_text()
    launcher = program(tmp_path / "bin/atoll", text.replace("@HOME@", str(tmp_path)))
    program(tmp_path / "bin/python", f"ulimit -c 0; kill -{signal} $$")
    (tmp_path / ".stdlib").touch()
    done = subprocess.run([launcher, "serve"], capture_output=True, text=True, timeout=120)
    assert done.returncode == code and ("make install" in done.stderr) == (code == 2)


@pytest.mark.skipif(not os.path.isdir("/etc/ssl/certs"), reason="this system has no certificates there")
@pytest.mark.parametrize("own", [{}, {"SSL_CERT_DIR": "/own"}])
def test_the_command_trusts_the_authorities_of_the_system(tmp_path: Path, own: dict[str, str]) -> None:
    text = (ROOT / "deploy/launcher.sh").read_text()
    launcher = program(tmp_path / "bin/atoll", text.replace("@HOME@", str(tmp_path)))
    program(tmp_path / "libexec/atoll", 'printf %s "$SSL_CERT_DIR"')
    program(tmp_path / "bin/python", WORKS)
    (tmp_path / ".stdlib").touch()
    folder = subprocess.check_output([launcher], env=own, text=True, timeout=120)
    assert folder == own.get("SSL_CERT_DIR", "/etc/ssl/certs")


def find_python(folders: list[Path], *names: str) -> subprocess.CompletedProcess[str]:
    path = ":".join([*map(str, folders), os.defpath])
    command = ["sh", ROOT / "deploy/find-python.sh", *names]
    return subprocess.run(command, env={"PATH": path}, capture_output=True, text=True, timeout=120)


def test_the_installation_passes_over_pythons_that_a_service_cannot_use(tmp_path: Path) -> None:
    shim = program(tmp_path / "shims/snake", "echo /home/ann/.pyenv/versions/3.15/bin/python3.15")
    too_old = program(tmp_path / "old/snake", "exit 1")
    usable = program(tmp_path / "with space/snake", "echo /opt/python3.15/bin/python3.15")
    folders = [shim.parent, too_old.parent, usable.parent]
    assert find_python(folders, "missing", "snake").stdout == "/opt/python3.15/bin/python3.15\n"

    refused = find_python(folders, str(shim))
    assert (refused.returncode, refused.stdout) == (1, "") and "cannot use /home/ann/" in refused.stderr
    advice = [line.strip() for line in refused.stderr.splitlines() if line.startswith("  sudo")]
    assert advice and "\n".join(advice) in (ROOT / "docs/operate.md").read_text()


class Inbox(Message):
    def __init__(self) -> None:
        super().__init__()
        self.subjects: list[str] = []

    def handle_message(self, message) -> None:
        self.subjects.append(" ".join(message["Subject"].split()))


@pytest.mark.slow
def test_a_machine_without_its_python_still_sends_its_first_mail_and_webhook(tmp_path: Path) -> None:
    python, inbox, port = program(tmp_path / "python", WORKS), Inbox(), free_port()
    (mail := Controller(inbox, hostname="127.0.0.1", port=port)).start()
    try:
        with Hook() as hook, MachineWorld(tmp_path, disks=2, start=False) as world:
            (machine,) = world.machines
            machine.module, machine.within = (
                "tests.support.cluster.pythonless",
                ["env", f"PYTHON_LINK={python}"],
            )
            receivers = f"ann@example.org,{hook.url.replace('127.0.0.1', 'localhost')}"
            machine.start("--smtp", f"smtp://localhost:{port}", "--alert", receivers)
            world.wait_healthy()
            python.unlink()
            title = "Working, but Atoll could not start again on m1"
            wait_until(lambda: any(one.endswith(title) for one in inbox.subjects), "a mail")
            wait_until(lambda: any("cannot_restart m1" in got.body["begun"] for got in hook.got), "a webhook")
            assert "To do: Install Atoll anew for m1" in world.atoll("status", "--plain").stdout
            program(python, WORKS)
            wait_until(lambda: any("cannot_restart m1" in got.body["over"] for got in hook.got), "its end")
    finally:
        mail.stop()
