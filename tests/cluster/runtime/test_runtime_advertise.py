"""A peer whose machine has another address than at the last start: which address it advertises."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from atoll.base.addresses import is_own
from peer.runtime import advertise
from peer.runtime.advertise import OWN, Moved, own_address_entry, watch, with_present_address
from peer.runtime.settings import PeerConfig

GONE = "192.0.2.7"  # of a network for examples: no machine has it
OTHERS = [("unknown.invalid", 7402), ("::1", 7402), ("127.0.0.9", 7402)]


def config(advertise: str, host: str = "0.0.0.0") -> PeerConfig:
    return PeerConfig(data=Path("data"), host=host, advertise=advertise)


@pytest.fixture(autouse=True)
def _names(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object) -> Any:
        raise OSError("not known")

    monkeypatch.setattr("peer.network.rpc.resolver.lookup", unknown)


def test_an_address_that_the_machine_lost_is_replaced_by_its_present_one() -> None:
    """Goal: if the machine no longer has its advertised address, the peer advertises the one from which it reaches the
    others. The stored configuration keeps the operator's choice."""
    found = asyncio.run(with_present_address(config(GONE), {OWN: GONE}, OTHERS))
    assert found.advertised_host == "127.0.0.1"
    assert found.to_json() == config(GONE).to_json() and own_address_entry(found, {OWN: GONE}) == {OWN: GONE}
    assert replace(found, join=(("a", 1),)).advertised_host == "127.0.0.1"


@pytest.mark.parametrize(
    ("advertise", "host", "before"),
    [
        (GONE, "0.0.0.0", {OWN: ""}),  # the address of a NAT, which the machine never had
        (GONE, "0.0.0.0", {OWN: "192.0.2.8"}),
        (GONE, "0.0.0.0", {}),  # an earlier version did not record the address
        (GONE, "0.0.0.0", None),  # the first start
        (GONE, "127.0.0.1", {OWN: GONE}),  # the address of a proxy, as the peer listens on another one
        ("127.0.0.3", "0.0.0.0", {OWN: "127.0.0.3"}),
        ("peer.example", "0.0.0.0", {OWN: GONE}),
        ("", "127.0.0.1", {OWN: ""}),
    ],
)  # fmt: skip
def test_an_address_is_kept_unless_the_machine_had_it_and_lost_it(
    advertise: str, host: str, before: Any
) -> None:
    """Goal: an advertised address stays, unless it is known to have been the machine's own and is gone now."""
    told = config(advertise, host)
    assert asyncio.run(with_present_address(told, before, OTHERS)) is told


def test_the_address_is_kept_if_there_is_no_route_to_another_peer(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: if no other peer can be reached, the advertised address stays, and is still noted as the machine's own."""
    told = config(GONE)
    assert asyncio.run(with_present_address(told, {OWN: GONE}, OTHERS[:2])) is told
    assert "--advertise" in caplog.text
    assert own_address_entry(told, {OWN: GONE}) == {OWN: GONE}


@pytest.mark.parametrize("there", [[True, False, True, False, False], [True, True, False, False]])
def test_a_running_peer_moves_after_its_address_is_missing_twice_in_a_row(
    monkeypatch: pytest.MonkeyPatch, there: list[bool]
) -> None:
    """Goal: an address counts as gone only if it is missing in two checks in a row, as it can be missing for a moment while
    a lease is renewed."""
    looks = iter(there)
    monkeypatch.setattr(advertise, "LOOK_EVERY_S", 0.0)
    monkeypatch.setattr(advertise, "is_own", lambda host: next(looks))
    with pytest.raises(Moved, match="no longer has the address"):
        asyncio.run(watch(config("127.0.0.3"), lambda: OTHERS))
    assert next(looks, None) is None


def test_the_peer_restarts_when_the_configured_address_is_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: when the machine has the configured address again, the peer restarts to advertise it."""
    found = asyncio.run(with_present_address(config(GONE), {OWN: GONE}, OTHERS))
    monkeypatch.setattr(advertise, "LOOK_EVERY_S", 0.0)
    monkeypatch.setattr(advertise, "is_own", lambda host: True)
    with pytest.raises(Moved, match="again; the peer starts again"):
        asyncio.run(watch(found, lambda: OTHERS))


def test_only_an_address_of_the_machine_is_recorded_as_its_own() -> None:
    """Goal: only an address of the machine itself is noted as its own."""
    assert [is_own(host) for host in ("127.0.0.1", GONE, "localhost", "")] == [True, False, False, False]
    assert own_address_entry(config("127.0.0.1"), None) == {OWN: "127.0.0.1"}
    assert own_address_entry(config("", "127.0.0.1"), {OWN: GONE}) == {OWN: "127.0.0.1"}
    assert own_address_entry(config("peer.example"), {}) == {OWN: ""}
