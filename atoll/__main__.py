"""The command `atoll`, also as `python -m atoll`.

Atoll's packages have common names, and Python prefers them to a program's own folder that has no `__init__.py`.

NEIGHBOUR-1  Such a folder stays importable: each package also searches the folders of its name, in the order of
             `sys.path`. Only `peer` searches itself first, because the client needs it. (`extend_path` raises
             FileNotFoundError if the current directory was deleted.)
NEIGHBOUR-2  The command and its child processes never take a program's module for one of Atoll's.
NEIGHBOUR-3  A program's own package `tools` wins even if it follows an installed Atoll in `sys.path`, as after
             `pip install -e`. Atoll's modules stay importable below it.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import NoReturn

PACKAGES = frozenset({"atoll", "gossip", "peer", "ring", "tools", "tui"})
HOME = str(Path(__file__).resolve().parent.parent)
"""The directory that holds all of Atoll's packages, whether installed or in a checkout."""
FOR_TESTING = "--internal-testing-supervisor"
"""With this argument, `atoll.testing` runs this file as its supervisor. The command has no such option."""


class OwnPackages:
    """An import hook that finds Atoll's packages in HOME, even if PYTHONPATH or the current directory has others of the
    same names.

    Only the command installs it: a program that imports `atoll` may have a `tools` of its own.
    """

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return PathFinder.find_spec(name, [HOME]) if name in PACKAGES else None


def main(*, for_testing: bool = False) -> NoReturn:
    """Run one command line and end the process with its exit code."""
    sys.meta_path.insert(0, OwnPackages)
    try:
        for name in PACKAGES:  # NEIGHBOUR-2
            import_module(name).__path__ = [str(Path(HOME, name))]
        from peer.base.imports import collector_paused, import_server

        if for_testing:
            sys.exit(import_server("tools.dev.supervisor").main())
        with collector_paused():
            from tools.cli import main as run
        run()
    except ImportError as error:
        package = (error.name or "").partition(".")[0]
        if package in PACKAGES:
            raise
        is_on_server = Path(sys.prefix, "libexec", "atoll").exists()  # from `make install`
        remedy = (
            "sudo make install && sudo atoll setup" if is_on_server else "pip install -r requirements.txt"
        )
        print(
            f"atoll: the Python package {package or '(unknown)'} is missing or broken: {error}\n"
            f"  install the versions that Atoll is tested with, in its checkout: {remedy}",
            file=sys.stderr,
        )
        sys.exit(1)
    finally:
        gc.freeze()  # the collections at the exit would take a tenth of a short command's time


if __name__ == "__main__":
    main(for_testing=sys.argv[1:2] == [FOR_TESTING])
