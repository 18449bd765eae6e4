"""Goal: the ports of a test's servers stay its own while the servers are dead."""

import subprocess
import sys
from pathlib import Path

from tests.support.api.fake_api import fake_cluster
from tests.support.cluster.world import ClusterWorld
from tests.support.ports import Block, free_base, free_port
from tools.dev import layout as devlayout
from tools.dev.layout import BLOCK_PORTS, reserve


def test_neither_the_kernel_nor_another_process_gives_away_the_port_of_a_dead_server(tmp_path: Path) -> None:
    kernel_first = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    world = ClusterWorld(tmp_path, 3)
    with fake_cluster() as fake:
        for peer in fake.peers:
            peer.kill()
        ports = [peer.port for peer in fake.peers] + [place.peer_port for place in world.layout.places]
        ports += [free_port(), free_base(3), devlayout.free_port(12) + 110]
        assert min(ports) > 0 and max(ports) < kernel_first
        blocks = [port - port % BLOCK_PORTS for port in ports]
        code = f"from tools.dev.layout import reserve; print([one for one in {blocks} if reserve(one)])"
        other = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert other.stdout == "[]\n"


def test_a_process_gets_no_port_twice_while_it_needs_it() -> None:
    blocks = [Block(1) for _ in range(20)]
    assert len({block.first for block in blocks}) == 20 and reserve(blocks[0].first) is None
    assert len({free_port() for _ in range(50)}) == 50
