"""Programs that run Atoll and measure it. Each imports only those below it.

lab/          simulators, chaos and benchmarks
dev/          `atoll dev` and `atoll demo`: a cluster of real peers on this machine
container/    what the image runs beside `atoll serve`
cli/          the command line: start here
importing/    `atoll import`: copies another S3 store
restoring/    `atoll backup restore`: reads a backup and sends it to a cluster
clikit/       what all commands share: options, output, progress, exit codes
"""

from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from pkgutil import extend_path

with suppress(FileNotFoundError):  # NEIGHBOUR-1
    __path__ = [*extend_path([], __name__), *__path__]

# A program's own `peer` must not be run from here.
if (_peer := find_spec("peer")) and Path(_peer.origin or "").parent.parent == Path(__file__).parent.parent:
    from peer.base import moved

    moved.keep("tools", "dev", "cluster layout profile run server settings view", prefix="dev")
    moved.keep("tools", "dev", "demo launch picture rot")
    moved.keep("tools", "lab.sim", "background hours ring_table")
    moved.keep("tools", "lab.sim.gossip", "air world", prefix="gossip_")
    moved.MOVED["tools.gossip_sim"] = "tools.lab.sim.gossip.experiments"
    moved.MOVED |= {"tools.devlink": "tools.dev.firstlink", "tools.sim_command": "tools.lab.sim.command"}
    moved.MOVED["tools.devowner"] = "tools.clikit.owner"
