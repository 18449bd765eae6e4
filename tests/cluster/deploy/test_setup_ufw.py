"""Setup's warnings agree with what the real ufw lets through, and its commands open the peers' ports only to them.

ufw is enabled only in a private network and mount namespace, with a copy of its files. The VPNs are veth pairs.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT

pytestmark = pytest.mark.outside
ENVIRONMENT = {"PATH": f"{os.environ['PATH']}:/usr/sbin"}
LAN, WIREGUARD, TAILSCALE, WIREGUARD_V6 = "192.168.1.1", "10.8.0.1", "100.70.0.1", "fd08::1"
START = """
mount -t tmpfs none /run; cp -r /etc/ufw "$0"; mount --bind "$0/ufw" /etc/ufw
sed 's/^IPT_SYSCTL=.*//' /etc/default/ufw > "$0/default"; mount --bind "$0/default" /etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
ip link set lo up; ip netns add other
for name in eth0 wg0 tailscale0; do
    ip link add $name up type veth peer name $name netns other; ip -n other link set $name up
done
ip address add 192.168.1.1/24 dev eth0; ip -n other address add 192.168.1.2/24 dev eth0
ip address add 10.8.0.1/24 dev wg0; ip -n other address add 10.8.0.2/24 dev wg0
ip address add fd08::1/64 dev wg0 nodad; ip -n other address add fd08::2/64 dev wg0 nodad
ip address add 100.70.0.1/32 dev tailscale0; ip route add 100.90.0.2 dev tailscale0
ip -n other address add 100.90.0.2/10 dev tailscale0
echo ready; read -r _
"""
TAILSCALE_UP = (
    "iptables -N ts-input; iptables -A ts-input -i tailscale0 -j ACCEPT; iptables -I INPUT 1 -j ts-input"
)
"""The rules of tailscaled that concern its interface."""
ADVISE = """
import sys, pathlib
from peer.runtime.settings import PeerConfig
from tools.setup import firewall, host
peer = PeerConfig(data=pathlib.Path("/d"), host="::", advertise=sys.argv[1], trusted_proxies="127.0.0.1")
for warning in firewall.warnings(host.Host("nas", {peer.data: host.DiskScan()}), peer, has_other_machines=True):
    print(warning.rpartition(": ")[2])
"""


class Machine:
    def __init__(self, pid: int) -> None:
        self._within = ["nsenter", f"--target={pid}", "--net", "--mount", f"--wd={ROOT}"]

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._within, *command], env=ENVIRONMENT, capture_output=True, text=True, timeout=120
        )

    def sh(self, script: str) -> None:
        done = self.run("sh", "-ec", script.replace("sudo ", ""))
        assert done.returncode == 0, done.stdout + done.stderr

    def advice(self, address: str) -> str:
        done = self.run(sys.executable, "-c", ADVISE, address)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def lets_in(self, address: str) -> bool:
        """Nothing listens at the peer port, so a packet that passes is refused, and one that is dropped times out."""
        program = f"import socket; socket.create_connection(({address!r}, 7402), 4)"
        error = self.run("ip", "netns", "exec", "other", sys.executable, "-c", program).stderr
        assert "ConnectionRefusedError" in error or "TimeoutError" in error, error
        return "ConnectionRefusedError" in error


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    if os.geteuid() or not shutil.which("ufw", path=ENVIRONMENT["PATH"]):
        pytest.skip("needs root and ufw, which make test-deps installs")
    command = ["unshare", "--net", "--mount", "sh", "-ec", START, tmp_path]
    with subprocess.Popen(command, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"ready\n"
        yield Machine(holder.pid)


@pytest.mark.parametrize("address", [WIREGUARD, WIREGUARD_V6, TAILSCALE])
def test_the_advice_opens_the_vpn_and_not_the_lan(machine: Machine, address: str) -> None:
    machine.sh("ufw --force enable")
    assert not machine.lets_in(address)
    machine.sh(machine.advice(address))
    assert machine.lets_in(address) and not machine.lets_in(LAN) and not machine.advice(address)


def test_a_rule_for_the_lan_does_not_count_for_wireguard(machine: Machine) -> None:
    (for_wireguard,) = re.findall("`(ufw .*?)`", (ROOT / "docs/homes.md").read_text())
    machine.sh(f"ufw --force enable; ufw allow from 192.168.1.0/24; {for_wireguard}")
    assert machine.lets_in(LAN) and not machine.advice(LAN)
    assert not machine.lets_in(WIREGUARD) and "from 10.8.0.0/24" in machine.advice(WIREGUARD)
    machine.sh("ufw allow proto tcp from 10.8.0.0/24")
    assert machine.advice(WIREGUARD) == "sudo ufw allow from 10.8.0.0/24 to any port 7402:7465 proto udp"


@pytest.mark.parametrize("order", ["{}; ufw --force enable", "ufw --force enable; {}; ufw reload"])
def test_tailscale_needs_no_rule(machine: Machine, order: str) -> None:
    machine.sh(order.format(TAILSCALE_UP))
    assert machine.lets_in(TAILSCALE) and not machine.advice(TAILSCALE)
    assert machine.advice(LAN)
