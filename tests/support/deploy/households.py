"""Machines of the stand-in for systemd that begin on one LAN, and move to the homes of an `Internet`, each behind a NAT.

They have their own network, host name, /etc/hosts, /etc/wireguard, units, /usr/local/sbin and /run. Names resolve only by
/etc/hosts. People's clients run in the namespace of their router, which is on the LAN but not on the VPN.
"""

import ctypes
import os
import socket
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests import ROOT
from tests.support.deploy.stand_in import LocalHost
from tests.support.network.internet import Internet

NEW_NETWORK = 0x40000000
WIREGUARD_PORT = 51820
_PRIVATE = ("etc/wireguard", "etc/systemd/system", "usr/local/sbin", "run")
_SYSTEMCTL = """
fire() { $(sed -n 's/^ExecStart=//p' "${1%.timer}.service"); }
systemctl() {
    [ "$1 $2" = "enable --now" ]
    for unit in "${@:3}"; do
        case $unit in
        wg-quick@*) wg-quick up "${unit#wg-quick@}" ;;
        *.timer) grep -qx OnActiveSec=0 "/etc/systemd/system/$unit"; fire "/etc/systemd/system/$unit" || true ;;
        *) false ;;
        esac
    done
}
"""
_NAT = """
flush ruleset
table ip home {{
    chain out {{ type nat hook postrouting priority srcnat; oifname wan masquerade; }}
    chain in {{ type nat hook prerouting priority dstnat; {forwarded} }}
    chain router {{ type filter hook input priority filter; iifname wan drop; }}
    chain lan {{
        type filter hook forward priority filter
        iifname wan ct state new ct status & dnat == 0 drop
    }}
}}
"""


def _sh(script: str, *within: str) -> str:
    environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin"}
    command = [*within, "bash", "-e", "-o", "pipefail", "-c", script]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Move the calling thread into a network. What it starts stays there."""

    def enter(file) -> None:
        assert ctypes.CDLL(None).setns(file.fileno(), NEW_NETWORK) == 0

    with open("/proc/thread-self/ns/net") as before, open(f"/run/netns/{namespace}") as wanted:
        enter(wanted)
        try:
            yield
        finally:
            enter(before)


class Server(LocalHost):
    """`address` is that on its present LAN, and `router` the namespace of that LAN's people."""

    def __init__(self, place: Path, street: Street, home: int) -> None:
        self._street, self.number, self.router = street, home, street.net.router(0)
        self.network = street.net.machine(home)
        super().__init__(place, f"192.168.1.{20 + home}", 7400)

    def reinstall(self) -> None:
        self.stop_vpn()
        super().reinstall()
        for folder in _PRIVATE:
            (self.system / "root" / folder).mkdir(parents=True)

    def sh(self, script: str) -> str:
        mounts = [f"mount --bind {self.system}/root/{folder} /{folder}" for folder in _PRIVATE]
        mounts += [
            f"mount --bind {file} /etc/{file.name}" for file in (self._street.hosts, self._street.nsswitch)
        ]
        lines = (*mounts, f"cd {ROOT}", _SYSTEMCTL, script)
        return _sh("\n".join(lines), *self._street.net.within(self.number), "unshare", "--mount")

    def fire_timers(self) -> str:
        """Return the errors of their services."""
        return self.sh("for timer in /etc/systemd/system/*.timer; do fire $timer 2>&1 || echo failed; done")

    def stop_vpn(self) -> None:
        """wireguard-go ends with its interface."""
        _sh(f"ip -n {self.network} link del wg0 || true")

    def boot(self) -> None:
        """Start the service, and do not wait for it."""
        with self._entered():
            self._start()

    @property
    def log(self) -> str:
        return (self.system / "log").read_text()

    def _place(self) -> str:
        return ""

    def _within(self) -> list[str]:
        return ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name]

    @contextmanager
    def _entered(self):
        with inside(self.network), super()._entered() as patch:
            patch.setattr(socket, "gethostname", lambda: self.name)
            yield patch


class Street:
    """At first all machines are on the LAN of home 0, and the homes' DNS names lead to them there."""

    def __init__(self, directory: Path, net: Internet) -> None:
        self.net, self.hosts, self._directory = net, directory / "hosts", directory
        self.nsswitch = directory / "nsswitch.conf"
        self.nsswitch.write_text("passwd: files\ngroup: files\nhosts: files\n")
        self._names: dict[int, str] = {}
        self.servers: list[Server] = []
        lan = f"ip -n {net.router(0)}"
        _sh(
            f"{lan} link add first type bridge; {lan} addr add 192.168.1.1/24 dev first; {lan} link set first up"
        )
        for home in net.homes:
            machine = f"ip -n {net.machine(home)}"
            _sh(f"""
                {machine} addr flush dev eth0; {machine} addr flush dev eth1
                {lan} link add port{home} type veth peer name lan0 netns {net.machine(home)}
                {lan} link set port{home} master first up
                {machine} addr add 192.168.1.{20 + home}/24 dev lan0; {machine} link set lan0 up
                {machine} route add default via 192.168.1.1
            """)
            self._publish(home, f"192.168.1.{20 + home}")
            self.servers.append(Server(directory / f"nas-{home + 1}", self, home))

    @staticmethod
    def dns_name(home: int) -> str:
        return f"home{home}.test"

    def _publish(self, home: int, address: str) -> None:
        self._names[home] = f"{address} {self.dns_name(home)}\n"
        self._write_hosts(self._names.values())

    def _write_hosts(self, lines: Iterable[str]) -> None:
        self.hosts.write_text("".join(("127.0.0.1 localhost\n", *lines)))

    @contextmanager
    def name_lapsed(self, home: int) -> Iterator[None]:
        self._write_hosts(line for other, line in self._names.items() if other != home)
        yield
        self._write_hosts(self._names.values())

    def move(self, home: int, *, forwards: bool) -> None:
        """Plug a machine in at its home. Unless the router `forwards` WireGuard's port, nothing can connect to it."""
        net, server = self.net, self.servers[home]
        server.address, server.router = net.address(home), net.router(home)
        machine = f"ip -n {server.network}"
        forwarded = f"iifname wan udp dport {WIREGUARD_PORT} dnat to {server.address};" * forwards
        _sh(f"""
            {machine} link del lan0; {machine} addr add {server.address}/24 dev eth0
            {machine} route add default via 10.{home + 1}.0.1
            echo '{_NAT.format(forwarded=forwarded)}' | ip netns exec {server.router} nft -f -
        """)
        self._publish(home, f"10.{home + 1}.255.1")

    def renumber(self, home: int) -> None:
        """The provider gives a home another public address, and its dynamic DNS follows."""
        router, public = f"ip -n {self.net.router(home)}", f"10.{home + 1}.255.2"
        _sh(f"{router} addr add {public}/32 dev wan; {router} addr del 10.{home + 1}.255.1/32 dev wan")
        self._publish(home, public)

    def lose(self, home: int) -> Server:
        """Destroy a machine. Returns its successor, with the same host name and an empty disk."""
        lost = self.servers[home]
        lost.power_off()
        self.servers[home] = heir = Server(self._directory / "successor" / lost.name, self, home)
        heir.address, heir.router = lost.address, lost.router
        return heir

    def close(self) -> None:
        for server in self.servers:
            server.power_off()
            server.stop_vpn()
