"""A machine finds itself in the list of `--join`, on made-up networks."""

import errno
import fcntl
import ipaddress
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import Invalid
from peer.health.status.local import interface
from peer.runtime.machine import network_identity
from peer.runtime.machine.network_identity import NetworkIdentity, find_identity
from peer.runtime.machine.settings import MachineConfig

NAS = {"nas-1": "10.0.0.1", "nas-2": "10.0.0.2", "nas-3": "10.0.0.3", "nas-2.lan": "10.0.0.2"}
Find = Callable[..., NetworkIdentity]


@pytest.fixture
def at(monkeypatch: pytest.MonkeyPatch) -> Find:
    """`find_identity` on a machine with this host name and address, to which `names` resolve."""

    def found(
        listed: str, names: dict[str, str] = NAS, host_name: str = "box", own: str = "10.0.0.2", whole: str = "",
        **given: Any,
    ) -> NetworkIdentity:  # fmt: skip
        def resolve(host: str, *_: Any) -> list[Any]:
            try:
                address = str(ipaddress.ip_address(names.get(host.lower().rstrip("."), host)))
            except ValueError:
                raise socket.gaierror("unknown") from None
            return [(0, 0, 0, "", (address, 0))]

        monkeypatch.setattr(network_identity, "resolve_blocking", resolve)
        monkeypatch.setattr(network_identity, "source_towards", lambda address: own)
        monkeypatch.setattr(network_identity, "_interfaces", lambda: ["127.0.0.1", *filter(None, [own])])
        monkeypatch.setattr(network_identity, "stable_addresses", lambda ipv6: {own: "eth0"})
        monkeypatch.setattr(socket, "gethostname", lambda: host_name)
        monkeypatch.setattr(socket, "getfqdn", lambda name: whole or name)
        entries = [one.partition("/") for one in listed.split()]
        join = tuple((host, int(port or 7402)) for host, _, port in entries)
        return find_identity(MachineConfig(paths=(Path("/a"),), given=given, join=join))

    return found


@pytest.mark.parametrize(
    ("listed", "advertised", "name"),
    [
        ("nas-1 nas-2 nas-3", "nas-2", "nas-2"),
        ("nas-3 NAS-2.lan. nas-1", "NAS-2.lan.", "nas-2"),
        ("10.0.0.1 10.0.0.2", "10.0.0.2", "10.0.0.2"),
    ],
)
def test_an_entry_with_an_address_of_the_machine_is_its_own(
    at: Find, listed: str, advertised: str, name: str
) -> None:
    assert at(listed) == ("0.0.0.0", advertised, name, True)


def test_debian_does_not_make_a_machine_listen_on_loopback(
    at: Find, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: the own host name resolves to 127.0.1.1, which no other machine reaches."""
    assert at("nas-1 nas-2", NAS | {"nas-2": "127.0.1.1"}, "nas-2") == ("0.0.0.0", "nas-2", "nas-2", True)
    six = {"nas-1": "fd00::1", "nas-2": "127.0.1.1"}
    assert at("nas-1 nas-2", six, "nas-2", own="fd00::2") == ("::", "nas-2", "nas-2", True)
    assert caplog.messages == []
    at("nas-1 nas-2", six, "nas-2", host="nas-2")
    assert "--host nas-2 is 127.0.1.1, which the machines of --join cannot reach" in caplog.text


@pytest.mark.parametrize("names", [{}, {"atoll-1.atoll": "10.0.0.99"}], ids=["late", "stale"])
def test_a_pod_finds_itself_before_its_name_resolves_to_it(at: Find, names: dict[str, str]) -> None:
    whole = "atoll-1.atoll.store.svc.cluster.local" if names else ""
    found = at("atoll-0.atoll atoll-1.atoll atoll-10.atoll", names, "atoll-1", whole=whole)
    assert found == ("0.0.0.0", "atoll-1.atoll", "atoll-1", True)


def test_a_namesake_in_another_domain_is_another_machine(at: Find) -> None:
    names = {"nas.here": "10.0.0.2", "nas.there": "10.0.9.9"}
    assert at("nas.there", names, "nas", whole="nas.here") == ("0.0.0.0", "10.0.0.2", "", False)
    assert at("nas.there nas.here", names, "nas") == ("0.0.0.0", "nas.here", "nas.here", True)


def test_machines_on_loopback_differ_by_port_or_by_host(at: Find) -> None:
    ports = "127.0.0.1/8002 127.0.0.1/8012"
    assert at(ports, peer_port=8012) == ("127.0.0.1", "127.0.0.1", "127.0.0.1-8012", True)
    assert at(ports, peer_port=8022) == ("", "", "", False)
    assert at("127.0.0.2 127.0.0.3", host="127.0.0.3") == ("127.0.0.3", "127.0.0.3", "127.0.0.3", True)
    with pytest.raises(Invalid, match=r"127.0.0.2:7402 and 127.0.0.3:7402 could each be .* --host"):
        at("127.0.0.2 127.0.0.3")


def test_given_addresses_win_over_the_list(at: Find) -> None:
    """Goal: behind a NAT the advertised address is none of the machine's."""
    assert at("nas-1 nas-2", advertise="10.0.0.1") == ("0.0.0.0", "10.0.0.1", "nas-1", True)
    assert at("nas-1 nas-2", host="10.0.0.2") == ("10.0.0.2", "10.0.0.2", "nas-2", True)
    assert at("nas-1 nas-2", host="0.0.0.0") == ("0.0.0.0", "nas-2", "nas-2", True)


@pytest.mark.parametrize(
    ("names", "own", "advertised"),
    [({"box": "172.17.0.2"}, "172.17.0.2", "172.17.0.2"), ({"box": "127.0.1.1"}, "10.0.0.2", "10.0.0.2"),
     ({}, "", "127.0.0.1")],
    ids=["container", "debian", "no network"],
)  # fmt: skip
def test_a_wildcard_host_advertises_an_address_of_the_machine(
    at: Find, names: dict[str, str], own: str, advertised: str
) -> None:
    assert at("", names, own=own, host="0.0.0.0") == ("0.0.0.0", advertised, "", False)
    assert at("", names, own=own) == ("", "", "", False)


def test_guessed_addresses_replace_only_what_cannot_be_meant() -> None:
    """Goal: the list and the options win over what a disk remembers. A guess wins only over loopback, and over an
    advertised IP address, which a new container does not have."""
    guess = NetworkIdentity("0.0.0.0", "10.0.0.2", "", False)
    both = {"host": "0.0.0.0", "advertise": "10.0.0.2"}
    assert guess.option_overrides({"host": "127.0.0.1"}, {}) == guess.option_overrides({}, {}) == both
    assert guess.option_overrides({"host": "10.1.1.1"}, {}) == {}
    assert guess.option_overrides({"host": "0.0.0.0", "advertise": "10.0.0.7"}, {"host": "0.0.0.0"}) == both
    assert guess.option_overrides({"host": "0.0.0.0", "advertise": "peer1"}, {"host": "0.0.0.0"}) == {
        "host": "0.0.0.0"
    }
    assert guess._replace(listed=True).option_overrides({"host": "10.1.1.1", "advertise": "old"}, {}) == both


def test_the_oldest_interface_is_advertised_without_netlink(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: under the systemd unit, a machine whose name resolves to loopback advertises neither that nor a bridge."""
    addresses = {"lo": "127.0.0.1", "eth0": "10.0.0.2", "docker0": "172.17.0.1"}
    for index, name in zip((1, 2, 10), addresses, strict=True):
        (tmp_path / name).mkdir()
        (tmp_path / name / "ifindex").write_text(f"{index}\n")

    def forbidden() -> None:
        raise OSError(errno.EAFNOSUPPORT, "RestrictAddressFamilies")

    def address_of(_: object, __: int, name: bytes) -> bytes:
        return bytes(20) + socket.inet_aton(addresses[name.rstrip(b"\0").decode()])

    monkeypatch.setattr(interface, "SYSTEM", tmp_path)
    monkeypatch.setattr(socket, "if_nameindex", forbidden)
    monkeypatch.setattr(fcntl, "ioctl", address_of)
    monkeypatch.setattr(network_identity, "resolve_blocking", lambda *_: [(0, 0, 0, "", ("127.0.1.1", 0))])
    assert (
        find_identity(MachineConfig(paths=(Path("/a"),), given={"host": "0.0.0.0"})).advertise == "10.0.0.2"
    )
