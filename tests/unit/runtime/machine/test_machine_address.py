"""Which address a machine advertises while those of its made-up interfaces come and go."""

import asyncio
import itertools
import socket
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from peer.base.machine import Board, Notice
from peer.gateway.api import context
from peer.health.status.endpoints import Endpoint
from peer.health.status.local import interface
from peer.network.rpc import resolver
from peer.runtime import advertise, tls_options
from peer.runtime.advertise import readdressed
from peer.runtime.machine import address, network_identity, supervisor
from peer.runtime.machine.address import POLL_INTERVAL_S, AdvertisedAddress
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.peer_options import OwnPortsConfig
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import PeerConfig

OLD, NEW = "10.0.0.2", "10.0.0.77"
VIRTUAL = {"docker0": "172.17.0.1", "br-0123456789ab": "172.18.0.1", "tun0": "10.8.0.6"}
TEMPORARY = "fd01::7e"


def options(advertised: str, host: str = "0.0.0.0") -> PeerConfig:
    return PeerConfig(data=Path("a"), host=host, advertise=advertised, join=(("10.0.0.1", 7402),))


class Box:
    def __init__(self) -> None:
        self.interfaces = {"eth0": OLD}
        self.source = self.listening = ""
        self._clock = itertools.count(0, POLL_INTERVAL_S)

    def addresses(self) -> list[tuple[str, str, int]]:
        named = {"lo": "127.0.0.1"} | self.interfaces
        return [(ip, name, int(ip == TEMPORARY)) for name, ips in named.items() for ip in ips.split()]

    def start(self, config: PeerConfig, had: str = "", guessed: bool = False, vpn: str = "") -> str:
        self._address = AdvertisedAddress(config, [DiskScan(own_address=had, own_vpn=vpn)], guessed=guessed)
        return self._address.current

    def given(self, interfaces: dict[str, str], looks: int = 3) -> str:
        self.interfaces = interfaces
        for _ in range(looks):
            self._address.poll(next(self._clock), self.listening)
        return self._address.current


@pytest.fixture
def box(monkeypatch: pytest.MonkeyPatch) -> Box:
    box = Box()
    monkeypatch.setattr(interface, "_addresses", box.addresses)
    monkeypatch.setattr(address, "is_own", lambda host: any(ip == host for ip, _, _ in box.addresses()))
    for module in (address, network_identity):
        monkeypatch.setattr(module, "source_towards", lambda _: box.source)
    return box


def test_a_new_lease_is_followed_once_it_lasts(box: Box) -> None:
    box.start(options(OLD))
    assert box.given({"eth0": f"{NEW} {OLD}"}) == OLD
    assert box.given({"eth0": "10.0.0.50"}, looks=1) == OLD
    assert box.given({"eth0": NEW}, looks=1) == OLD
    assert box.given({"wlan0": "10.5.0.2", "eth0": NEW}, looks=1) == NEW
    assert box.given({"eth0": f"{NEW} {OLD}"}) == OLD


def test_a_machine_without_its_address_waits_for_a_real_one(
    box: Box, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: ADDRESS-2. In the end its cable is in another port."""
    box.interfaces["eth1"] = "10.9.0.2"
    box.start(options(OLD))
    box.source = VIRTUAL["tun0"]
    useless = VIRTUAL | {"eth0": "169.254.3.4", "eth1": "10.9.0.2"}
    assert box.given(useless) == OLD
    assert caplog.text.count(f"no address in place of {OLD}") == 1
    assert box.given(useless | {"eth2": NEW}) == NEW


def test_a_cluster_on_a_vpn_stays_on_it(box: Box) -> None:
    box.interfaces |= VIRTUAL
    box.start(options("10.8.0.6"))
    assert box.given({"eth0": OLD}) == "10.8.0.6"
    assert box.given({"eth0": NEW}) == "10.8.0.6"
    assert box.given({"eth0": NEW, "tun0": "10.8.0.9"}) == "10.8.0.9"


def test_a_machine_that_starts_before_its_vpn_waits_for_it(box: Box) -> None:
    box.source = OLD
    assert box.start(options("10.8.0.6"), had="10.8.0.6", vpn="wg0") == "10.8.0.6"
    assert box.given({"eth0": OLD, "eth1": NEW, "docker0": "172.17.0.1"}) == "10.8.0.6"
    assert box.given({"eth0": OLD, "wg0": "10.8.0.9"}) == "10.8.0.9"


def test_a_single_peer_remembers_its_vpn_and_stays_on_it(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    async def toward(*_: object) -> str:
        return box.source

    monkeypatch.setattr(advertise, "is_own", address.is_own)
    monkeypatch.setattr(advertise, "_toward", toward)
    config, box.interfaces = options("10.8.0.6"), {"eth0": OLD, "wg0": "10.8.0.6"}
    kept = advertise.own_address_entry(config, None)
    box.interfaces, box.source = {"eth0": OLD}, OLD
    assert advertise.own_address_entry(config, kept) == kept
    assert asyncio.run(advertise.with_present_address(config, kept, config.join)) is config
    box.interfaces["wg0"] = box.source = "10.8.0.9"
    assert (
        asyncio.run(advertise.with_present_address(config, kept, config.join)).advertised_host == "10.8.0.9"
    )


def test_the_certificate_of_a_machine_on_a_vpn_follows_its_lan(box: Box, tmp_path: Path) -> None:
    config = replace(options("10.8.0.6"), tls="auto")
    box.interfaces |= VIRTUAL
    certificates = tls_options.certificates(config, [bytes(32)], "0" * 32, tmp_path)
    assert {"10.8.0.6", OLD} <= set(certificates.names) and VIRTUAL["docker0"] not in certificates.names
    box.interfaces = {"eth0": NEW}
    certificates.reload()
    assert {"10.8.0.6", NEW} <= set(certificates.names) and OLD not in certificates.names


@pytest.mark.parametrize(
    ("advertised", "reached", "stays"),
    [("10.8.0.6", OLD, True), ("10.8.0.6", "10.8.0.6", False), (OLD, "nas-1", False)],
)
def test_a_client_outside_the_vpn_is_given_no_address_on_it(
    box: Box, advertised: str, reached: str, stays: bool
) -> None:
    box.interfaces |= VIRTUAL
    own, other = (
        Endpoint("", "", f"https://{ip}:7401", f"https://{ip}:7400", True) for ip in (advertised, "10.8.0.7")
    )
    request = SimpleNamespace(scheme="https", headers={"Host": f"{reached}:7401"})
    request.get_extra_info = {"sockname": (OLD if reached == "nas-1" else reached, 7401)}.get
    call = MagicMock(forwarded=False, request=request)
    call.context.certificates.names, call.context.endpoints.all = [advertised, reached], [own, other]
    call.context.has_public_url, call.context.accounts.public_url = False, own.url
    local = own._replace(url=f"https://{OLD}:7401", s3_url=f"https://{OLD}:7400")
    assert context.endpoints_for(call) == ([local] if stays else [own, other])
    assert context.links_url(call) == (local if stays else own).url


def test_a_temporary_address_is_never_advertised(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    box.interfaces, box.source = {"eth0": f"{OLD} {TEMPORARY} fd00::2"}, TEMPORARY
    monkeypatch.setattr(socket, "gethostname", lambda: "::1")
    assert (
        network_identity.find_identity(MachineConfig(paths=(), join=(("fd00::1", 7402),))).advertise
        == "fd00::2"
    )
    box.start(options("fd00::2", "::"))
    assert box.given({"eth0": f"{OLD} {TEMPORARY} fd01::2"}) == "fd01::2"


def test_a_restart_takes_the_address_towards_the_others(box: Box) -> None:
    box.interfaces, box.source = {"eth0": "10.9.0.2", "eth1": NEW}, NEW
    assert box.start(options(OLD), had=OLD) == NEW


def test_a_machine_that_started_before_its_network_follows_it(
    box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    box.interfaces = VIRTUAL
    monkeypatch.setattr(socket, "gethostname", lambda: "127.0.1.1")
    guess = network_identity.find_identity(MachineConfig(paths=(), given={"host": "0.0.0.0"})).advertise
    assert box.start(options(guess), guessed=True) == "127.0.0.1"
    assert box.given(VIRTUAL | {"eth0": NEW}) == NEW


@pytest.mark.parametrize("chosen", ["nas-1", "203.0.113.9", "127.0.0.1"], ids=["name", "NAT", "container"])
def test_what_the_machine_has_not_lost_is_kept(
    box: Box, chosen: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert box.start(options(chosen)) == box.given({"eth0": NEW}) == chosen
    assert not caplog.text


def test_the_log_says_what_to_do_about_a_lost_host(box: Box, caplog: pytest.LogCaptureFixture) -> None:
    box.listening = box.start(options("", OLD))
    assert box.given({"eth0": NEW}) == OLD
    assert caplog.text.count("restart Atoll with `--host 0.0.0.0`") == 1


def test_a_moved_peer_seeks_its_siblings_at_the_new_address_and_stores_the_old_options() -> None:
    before = OwnPortsConfig(
        data=Path("a"), advertise=OLD, join=(("nas-1", 7402), (OLD, 7403)), own_ports=(1, 2)
    )
    moved = readdressed(before, NEW)
    assert (moved.advertised_host, moved.join) == (NEW, (("nas-1", 7402), (NEW, 7403)))
    assert moved.to_json() == before.to_json()


@pytest.mark.parametrize(
    ("listens", "host", "port", "called"),
    [
        ("0.0.0.0", OLD, 7403, "127.0.0.1"),
        ("::", OLD, 7403, "::1"),
        (OLD, OLD, 7403, OLD),
        ("0.0.0.0", NEW, 7403, NEW),
        ("0.0.0.0", OLD, 7402, OLD),  # where the original of a clone answers
        ("0.0.0.0", OLD, 7412, OLD),  # another machine behind the same NAT
    ],
)
def test_only_siblings_are_called_at_loopback(
    listens: str, host: str, port: int, called: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: MACHINE-4."""
    board = Board()
    board.post(Notice(ports=(7402, 7403)))
    monkeypatch.setattr(resolver, "shortcut", partial(supervisor._shortcut, options(OLD, listens), board))
    assert asyncio.run(resolver.resolve(host, port, socket.SOCK_STREAM))[0][4][:2] == (called, port)
