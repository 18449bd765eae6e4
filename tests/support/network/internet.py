"""Homes on ordinary internet lines, in network namespaces. Needs root, `ip` and `tc`.

    this process - LAN - machine - router - uplink (tc tbf) - relay (delay, loss) - other routers

The queue is in the router, as at home: on the machine's own device the kernel would keep it short. The delay is made by a
process, because not every kernel has netem.
"""

import fcntl
import json
import os
import shlex
import struct
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Self

from tools.lab.chaos.ailments import run_program

TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


def _run(line: str) -> None:
    run_program(*shlex.split(line))


class Internet:
    """A context manager, which raises NotAllowed if the namespaces cannot be made. Home n has 10.(n+1).0.0/16."""

    def __init__(self, homes: int = 3, *, mbit: float = 20, round_trip_s: float = 0.04) -> None:
        self.homes, self._mbit, self._round_trip_s = range(homes), mbit, round_trip_s
        self._tag, self._third = f"ah{os.getpid()}", os.getpid() % 250
        self._offline: set[int] = set()
        self._stack = ExitStack()

    def machine(self, home: int) -> str:
        """The name of the machine's namespace."""
        return f"{self._tag}m{home}"

    def router(self, home: int) -> str:
        """The name of the router's namespace. Its device `wan` has the address 10.(home+1).255.1."""
        return f"{self._tag}r{home}"

    def within(self, home: int) -> list[str]:
        """The words before a command that runs on the machine."""
        return ["nsenter", f"--net=/run/netns/{self.machine(home)}"]

    def address(self, home: int) -> str:
        """Of the machine, for the other homes."""
        return f"10.{home + 1}.0.2"

    def lan_address(self, home: int) -> str:
        """Of the machine, for this process. That way has neither delay nor limit."""
        return f"10.218.{self._third}.{4 * home + 2}"

    @property
    def own_address(self) -> str:
        """Of this process, for the machine in the first home."""
        return f"10.218.{self._third}.1"

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            devices = [self._add(home, stack) for home in self.homes]
            command = [sys.executable, "-I", Path(__file__).with_name("relay.py"), *map(str, devices)]
            self._relay = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=devices)
            )
            with suppress(PermissionError):  # a real line does not wait for its users' processors
                os.setpriority(os.PRIO_PROCESS, self._relay.pid, -10)
            self.delay(self._round_trip_s)
            self.shape(self._mbit)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._relay.kill()  # a forked process may hold its stdin
        self._stack.close()

    def _add(self, home: int, stack: ExitStack) -> int:
        machine, router, net = self.machine(home), self.router(home), f"10.{home + 1}"
        for space in (machine, router):
            _run(f"ip netns add {space}")
            stack.callback(_run, f"ip netns del {space}")
            _run(f"ip -n {space} link set lo up")
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        stack.callback(os.close, device)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", router.encode(), TUN_WITHOUT_HEADER))
        _run(f"ip link set {router} netns {router} name wan txqueuelen 10000")
        _run(f"ip -n {router} link add lan type veth peer name eth0 netns {machine}")
        _run(f"ip link add {machine} type veth peer name eth1 netns {machine}")
        stack.callback(_run, f"ip link del {machine}")
        for ip, name, address in (
            (f"ip -n {router}", "wan", f"{net}.255.1/32"),
            (f"ip -n {router}", "lan", f"{net}.0.1/24"),
            (f"ip -n {machine}", "eth0", f"{self.address(home)}/24"),
            (f"ip -n {machine}", "eth1", f"{self.lan_address(home)}/30"),
            ("ip", machine, f"10.218.{self._third}.{4 * home + 1}/30"),
        ):
            _run(f"{ip} addr add {address} dev {name}")
            _run(f"{ip} link set {name} up")
        _run(f"ip -n {router} route add default dev wan")
        _run(f"ip -n {machine} route add default via {net}.0.1 congctl cubic")  # as on most machines
        _run(f"ip netns exec {router} sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'")
        return device

    def shape(self, mbit: float, *homes: int, queue_s: float = 0.1, down: bool = False) -> None:
        """Limit the uplinks, or the downlinks, of these homes; by default of all."""
        for home in homes or self.homes:
            limit = f"rate {mbit}mbit burst {max(16, round(mbit))}kb latency {queue_s * 1000:.0f}ms"
            _run(f"tc -n {self.router(home)} qdisc replace dev {'lan' if down else 'wan'} root tbf {limit}")

    def delay(self, round_trip_s: float) -> None:
        self._tell(delay_s=round_trip_s / 2)

    def lose(self, part: float) -> None:
        """Drop this part of all packets."""
        self._tell(loss=part)

    def drop(self, home: int) -> None:
        """Drop every packet from and to this home, until `restore`."""
        self._offline.add(home)
        self._tell(offline=sorted(self._offline))

    def restore(self, home: int) -> None:
        self._offline.discard(home)
        self._tell(offline=sorted(self._offline))

    def sent_bytes(self, *homes: int) -> int:
        """What has passed the uplinks of these homes, by default of all, with IP headers."""
        lines = (f"ip -n {self.router(home)} -j -s link show wan".split() for home in homes or self.homes)
        return sum(json.loads(subprocess.check_output(line))[0]["stats64"]["tx"]["bytes"] for line in lines)

    def pids(self) -> list[int]:
        """The processes on all machines."""
        lines = (["ip", "netns", "pids", self.machine(home)] for home in self.homes)
        return [int(pid) for line in lines for pid in subprocess.check_output(line).split()]

    def _tell(self, **settings: object) -> None:
        self._relay.stdin.write(json.dumps(settings).encode() + b"\n")
        self._relay.stdin.flush()
