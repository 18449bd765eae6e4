"""Python on the processor of a NAS, under qemu-user.

A forked process stays emulated, but an executed one escapes. So `sys.executable` is a script that starts qemu again.
"""

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests import ROOT

ARM64_ROOT = ROOT / ".venv-arm64" / "root"
MISSING = "qemu-user or a Python for it is missing; on Debian for x86-64 they come with: make processors"


@dataclass(frozen=True)
class Processor:
    qemu: str
    options: tuple[str, ...]
    python: Path
    packages: Path
    returns: bytes
    """The machine code that ends a function."""
    lacks: bytes
    """A harmless instruction of later processors."""

    def install(self, folder: Path) -> Path:
        """Make a virtual environment, and return its `python`. Skips the test if a program is missing."""
        qemu = shutil.which(self.qemu)
        if not (qemu and self.packages.exists() and os.uname().machine == "x86_64"):
            pytest.skip(MISSING)
        real, script = self.python.resolve(), folder / "bin" / "python"
        script.parent.mkdir(parents=True)
        (folder / "pyvenv.cfg").write_text(f"home = {real.parent}\ninclude-system-site-packages = false\n")
        (library := folder / "lib" / real.name).mkdir(parents=True)
        (library / "site-packages").symlink_to(self.packages)
        command = shlex.join([qemu, *self.options, "-0", str(script), str(real)])
        script.write_text(f'#!/bin/sh\nulimit -c 0\nexec {command} "$@"\n')
        script.chmod(0o755)
        # Compiling under qemu would take minutes.
        source = ("atoll", "peer", "ring", "gossip", "tools")
        subprocess.run([sys.executable, "-m", "compileall", "-q", *source], cwd=ROOT, check=True, timeout=600)
        return script


PROCESSORS = {
    "cortex-a53": Processor(
        "qemu-aarch64",
        ("-cpu", "cortex-a53", "-L", str(ARM64_ROOT)),
        ARM64_ROOT.with_name("python") / "bin" / "python3",
        ARM64_ROOT.with_name("packages"),
        returns=bytes.fromhex("c0035fd6"),
        lacks=bytes.fromhex("e0033ff8"),  # ldadd xzr, x0, [sp]: an atomic of ARMv8.1
    ),
    # SSE4.2, but neither AVX nor AES-NI, like the Celeron J1900.
    "nehalem": Processor(
        "qemu-x86_64",
        ("-cpu", "Nehalem"),
        Path(sys.executable),
        Path(sysconfig.get_path("platlib")),
        returns=bytes.fromhex("c3"),
        lacks=bytes.fromhex("c5f877"),  # vzeroupper: AVX
    ),
}


def programs(pid: int) -> list[str]:
    """What the real kernel executes for a process and the descendants of its main thread."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    own = Path(f"/proc/{pid}/exe").readlink().name
    return [own, *(name for child in children for name in programs(int(child)))]
