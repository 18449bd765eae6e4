"""Real `atoll serve` processes in the homes of an `Internet`. Tests reach each over its LAN."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from peer.runtime.settings import DEFAULT_PORT
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.network.internet import Internet
from tools.lab.chaos.ailments import NotAllowed


@contextmanager
def internet(homes: int = 3, **line: float) -> Iterator[Internet]:
    """Skips the test where namespaces are not allowed."""
    try:
        net = Internet(homes, **line).__enter__()
    except (NotAllowed, PermissionError, FileNotFoundError) as why:
        pytest.skip(str(why))
    try:
        yield net
    finally:
        net.__exit__()


def in_homes(
    directory: Path,
    net: Internet,
    disks: int = 2,
    options: Iterable[str] = (),
    ring: Iterable[str] = FEW,
    founders: int | None = None,
) -> MachineWorld:
    """A world with a machine in each home. Entering it starts them. All but the first `founders` join."""
    world = MachineWorld(directory, len(net.homes), disks)
    join = [
        "--join",
        ",".join(map(net.address, net.homes[:founders])),
        "--cluster-key-file",
        str(world.key_file),
    ]
    for home, before in enumerate(world.machines):
        machine = Machine(before.place, DEFAULT_PORT, disks, before.environment, net.lan_address(home))
        machine.within = net.within(home)
        machine.options += [*ring, *join, "--host", "0.0.0.0", "--advertise", net.address(home)]
        machine.options += ["--insecure", *options]
        world.machines[home] = machine
    return world
