"""Runs tests as root in the guest. It has this machine's files read-only, a scratch disk, and no network."""

import compileall
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from peer.base.system import die_with_parent
from tests import ROOT

QEMU = "qemu-system-x86_64"
HOME = ROOT / ".venv-guest"
PATH = f"{os.environ['PATH']}:/usr/sbin:/sbin"
KVM = f"-accel kvm -cpu host -smp {min(4, os.cpu_count() or 1)}"
EMULATED = "-accel tcg -cpu Westmere -icount shift=0"
"""The guest's clock counts instructions, so a slow host makes no deadline pass."""
KVM_BOOT_S = 10
SCRATCH = "64G"
TEST_DEADLINE_S = 3 * 3600
LACKING = "this needs root, FUSE and loop devices"
DEFERRED = f"{LACKING}, so it runs in a qemu guest below"


def require_devices() -> None:
    """Leave the test to the guest, unless this machine has root, FUSE and loop devices."""
    if not os.geteuid() and all(map(os.path.exists, ("/dev/fuse", "/dev/loop-control"))):
        return
    assert not os.environ.get("TEST_IN_GUEST"), f"{LACKING}, which the guest lacks"
    if not shutil.which(QEMU):
        pytest.skip(f"{LACKING}, or qemu: install Debian's qemu-system-x86, as `make guest` does")
    pytest.skip(DEFERRED)


def run_deferred(reporter: pytest.TerminalReporter) -> bool:
    """Run the tests that were left to the guest, and return whether all have passed."""
    tests = [report.nodeid for report in reporter.getreports("skipped") if DEFERRED in str(report.longrepr)]
    if not tests:
        return True
    reporter.section("in a qemu guest")
    reporter.flush()
    for package in ROOT.glob("*/__init__.py"):  # the guest cannot store bytecode
        compileall.compile_dir(package.parent, quiet=2)
    command = [sys.executable, "-m", "pytest", "-m", "", "-p", "no:cacheprovider", "--color=no", *tests]
    return succeeds(command, TEST_DEADLINE_S * len(tests))


def succeeds(command: Sequence[str], deadline_s: float) -> bool:
    """Run a command in the checkout. A guest that ends without telling an exit status has failed."""
    if subprocess.run(["make", "--silent", ".venv-guest/initramfs"], cwd=ROOT).returncode:
        return False
    environment = {name: value for name, value in os.environ.items() if name.startswith("TEST_")}
    environment |= {"TEST_IN_GUEST": "1", "PATH": PATH, "LANG": "C.UTF-8"}
    environment |= dict.fromkeys(("HOME", "TMPDIR", "HYPOTHESIS_STORAGE_DIRECTORY"), "/run/tmp")
    job = shlex.join(["env", *(f"{name}={value}" for name, value in environment.items()), *command])
    with tempfile.TemporaryDirectory(dir=HOME) as folder:
        Path(folder, "files/tmp").mkdir(parents=True)
        Path(folder, "files/job").write_text(f"cd {shlex.quote(str(ROOT))} && {job}\n")
        Path(folder, "scratch").touch()
        run = partial(subprocess.run, cwd=folder, env={"PATH": PATH}, stdin=subprocess.DEVNULL, check=True)
        run(["mkfs.ext4", "-q", "-O", "^has_journal", "-d", "files", "scratch", SCRATCH])
        run(_qemu(), timeout=deadline_s, preexec_fn=partial(die_with_parent, os.getpid()))
        return Path(folder, "status").read_text().strip() == "0"


def _kvm_works() -> bool:
    """Whether the kernel boots as far as missing its root. Inside a virtual machine, KVM may open and then hang."""
    trial = f"{QEMU} {KVM} -m 256 -nodefaults -display none -no-reboot -kernel kernel -append panic=-1"
    try:
        return not subprocess.run(trial.split(), cwd=HOME, capture_output=True, timeout=KVM_BOOT_S).returncode
    except subprocess.TimeoutExpired:
        return False


def _qemu() -> list[str]:
    return shlex.split(f"""
        {QEMU} {KVM if _kvm_works() else EMULATED} -m 4G
        -nodefaults -display none -no-reboot -serial stdio -serial file:status
        -kernel ../kernel -initrd ../initramfs -append 'console=ttyS0 loglevel=1 panic=-1 mitigations=off'
        -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap
        -drive file=scratch,format=raw,if=virtio,cache=unsafe
    """)
