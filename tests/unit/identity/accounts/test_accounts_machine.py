"""The pass of a machine, and the change of the root key that it may ask for."""

from dataclasses import replace

import pytest

from peer.identity.accounts.machine import LIFETIME_S, MAX_SKEW_S, is_machine_secret, machine_secret
from peer.identity.accounts.sealing import Sealer
from ring.changes import ChangeRefused, joint_of, rekeyed
from ring.epoch import Epoch
from ring.members import Member
from tools.lab.sim.cluster.first_ring import founding_epoch

NOW_S = 1_800_000_000
ISSUED = "011fb42e427362e99babddc3c3287e82d3fb14207f4750d8b690a8b2cb3a8150d284fb85c7"
"""Commands and peers of different versions agree on the format."""


def test_a_pass_holds_for_an_hour_and_only_in_its_cluster() -> None:
    sealer = Sealer(bytes(32))
    secret = machine_secret(sealer, NOW_S)
    assert is_machine_secret(sealer, ISSUED, NOW_S)
    ages = (-MAX_SKEW_S - 1, 0, LIFETIME_S - 1, LIFETIME_S)
    assert [is_machine_secret(sealer, secret, NOW_S + age) for age in ages] == [False, True, True, False]
    assert not is_machine_secret(Sealer(b"\1" * 32), secret, NOW_S)
    for other in ("", ".", "².0", "9" * 5000, f"0{secret}", f"{secret}ä", secret[:-2]):
        assert not is_machine_secret(sealer, other, NOW_S)


def test_only_the_key_that_the_peer_knew_is_replaced() -> None:
    """Goal (ROOT-1): a peer that lacks the epoch does not let the former key take over."""
    first = founding_epoch(Member("00" * 8, "a", "127.0.0.1", 3, 1, 2, "z", 1))
    old = replace(first, root_access_key="old", root_secret_key="1")
    new = rekeyed(old, old, "new", "2")
    assert rekeyed(new, old, "new", "2") is new
    for base, known, code in ((new, old, "RootKeyChanged"), (joint_of(old, old), old, "ChangeUnderWay")):
        with pytest.raises(ChangeRefused) as refused:
            rekeyed(base, known, "third", "3")
        assert refused.value.code == code
    off = rekeyed(new, new, "", "4")
    assert Epoch.decode(off.encode()) == off and rekeyed(off, new, "", "5") is off
