"""Programs that run Atoll and measure it. Each imports only those below it, but `cli`, `setup` and `apply` share options.

lab/          simulators, chaos and benchmarks
dev/          `atoll dev` and `atoll demo`: a cluster of real peers on this machine
container/    what the image runs beside `atoll serve`
cli/          the command line: start here
setup/        `atoll setup`: installs and upgrades a server
apply/        `atoll apply`: makes a cluster match a file
importing/    `atoll import`: copies another S3 store
restoring/    `atoll backup restore`: reads a backup and sends it to a cluster
clikit/       what all commands share: options, output, progress, exit codes
"""

import os
import sys
from contextlib import suppress
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from pkgutil import extend_path

with suppress(FileNotFoundError):  # NEIGHBOUR-1
    __path__ = [*extend_path([], __name__), *__path__]


def _give_way() -> None:
    """Put a program's own package in this one's place (NEIGHBOUR-3)."""
    for folder in map(Path, __path__):
        init, is_atoll = folder / "__init__.py", (folder / "clikit").exists()
        spec = spec_from_file_location(__name__, init, submodule_search_locations=[str(folder), *__path__])
        if spec and spec.loader and init.exists() and not is_atoll:
            sys.modules[__name__] = module = module_from_spec(spec)
            spec.loader.exec_module(module)
            return


_home = Path(__file__).parents[1].resolve()
_is_command = any(getattr(finder, "__name__", "") == "OwnPackages" for finder in sys.meta_path)
_is_child = str(_home) in os.environ.get("PYTHONPATH", "").split(os.pathsep)  # see `peer_environment`
if _home.name in ("site-packages", "dist-packages") and not (_is_command or _is_child):  # NEIGHBOUR-2
    _give_way()
