"""The command `atoll`, also as `python -m atoll`.

The program's packages have common names, such as `peer` and `tools`. So the wheel keeps them in `atoll/_server/`, where
only the command looks for them. It looks there first, so that it never takes a user's module for one of its own.
"""

import gc
import sys
from pathlib import Path
from typing import NoReturn

PACKAGES = frozenset({"atoll", "gossip", "peer", "ring", "tools", "tui"})
FOR_TESTING = "--internal-testing-supervisor"
"""With this argument, `atoll.testing` runs this file as its supervisor. The command has no such option."""


def main(*, for_testing: bool = False) -> NoReturn:
    """Run one command line and end the process with its exit code."""
    library = Path(__file__).resolve().parent
    installed, checkout = library / "_server", library.parent
    sys.path.insert(0, str(installed if installed.is_dir() else checkout))
    try:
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
        print(_advice(package, error), file=sys.stderr)
        sys.exit(1)
    finally:
        gc.freeze()  # the collections at the exit would take a tenth of a short command's time


def _advice(package: str, error: ImportError) -> str:
    if package in sys.stdlib_module_names:  # a Python that is compiled without libzstd's headers lacks _zstd
        return (
            f"atoll: this Python ({sys.base_prefix}) lacks the module {package} of its standard library: {error}\n"
            "  install Atoll with a complete Python, such as your distribution's or conda-forge's"
        )
    is_on_server = Path(sys.prefix, "libexec", "atoll").exists()  # from `make install`
    remedy = "sudo make install && sudo atoll setup" if is_on_server else "pip install -r requirements.txt"
    return (
        f"atoll: the Python package {package or '(unknown)'} is missing or broken: {error}\n"
        f"  install the versions that Atoll is tested with, in its checkout: {remedy}"
    )


if __name__ == "__main__":
    main(for_testing=sys.argv[1:2] == [FOR_TESTING])
