"""Sealed datagrams: only members of the same cluster can write and read them."""

import itertools
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.codec import DATAGRAM_BYTES
from gossip.errors import Stranger
from gossip.keyring import KEY_BYTES, SEAL_BYTES, Keyring
from tests.support.effort import examples

ONE, TWO = bytes(range(32)), bytes(range(32, 64))
CLUSTER = "ab" * 16


def ring(*keys: bytes, cluster: str = CLUSTER, seed: int = 1) -> Keyring:
    return Keyring(keys, cluster, random.Random(seed).randbytes)


@settings(deadline=None, max_examples=examples(60))
@given(st.binary(max_size=DATAGRAM_BYTES - SEAL_BYTES))
def test_a_sealed_datagram_opens_to_the_same_bytes(body: bytes) -> None:
    """Goal: a sealed datagram is SEAL_BYTES longer and opens to the same bytes. Sealing again gives other bytes."""
    sender, receiver = ring(ONE), ring(ONE, seed=2)
    sealed = sender.seal(body)
    assert len(sealed) == len(body) + SEAL_BYTES
    assert receiver.open(sealed) == body
    assert receiver.open(sealed) == body
    assert sender.seal(body) != sealed


def test_a_changed_cut_or_extended_datagram_is_refused() -> None:
    """Goal: a datagram that was changed, cut or extended anywhere raises Stranger."""
    sender, receiver = ring(ONE), ring(ONE, seed=2)
    sealed = sender.seal(b"alive")
    for known in (False, True):
        for place in range(len(sealed)):
            changed = bytearray(sealed)
            changed[place] ^= 1
            with pytest.raises(Stranger):
                receiver.open(bytes(changed))
        for damaged in (b"", sealed[:-1], sealed + b"x", sealed[:SEAL_BYTES]):
            with pytest.raises(Stranger):
                receiver.open(damaged)
        if not known:
            assert receiver.open(sealed) == b"alive"


def test_a_datagram_of_another_key_or_cluster_is_refused() -> None:
    """Goal: a datagram sealed with another key, or by another cluster with the same key, raises Stranger."""
    sealed = ring(ONE).seal(b"alive")
    for other in (ring(TWO), ring(ONE, cluster="cd" * 16)):
        with pytest.raises(Stranger):
            other.open(sealed)


def test_members_one_step_apart_in_a_key_rotation_can_read_each_other() -> None:
    """Goal: during a rotation of keys, from [old] through [old, new] and [new, old] to [new], members one step apart can
    read each other's datagrams."""
    steps = [(ONE,), (ONE, TWO), (TWO, ONE), (TWO,)]
    rings = [ring(*keys, seed=number) for number, keys in enumerate(steps)]
    for one, other in itertools.pairwise(rings):
        assert other.open(one.seal(b"x")) == b"x"
        assert one.open(other.seal(b"x")) == b"x"
    with pytest.raises(Stranger):
        rings[3].open(rings[0].seal(b"x"))


def test_a_removed_key_no_longer_opens_datagrams() -> None:
    """Goal: a removed key no longer opens datagrams, not even of senders that were known."""
    sender, receiver = ring(ONE), ring(ONE, TWO, seed=2)
    assert receiver.open(sender.seal(b"x")) == b"x"
    receiver.replace([TWO])
    with pytest.raises(Stranger):
        receiver.open(sender.seal(b"x"))


def test_derived_keys_are_cached_only_for_members_and_at_most_4096() -> None:
    """Goal: derived keys are cached for members alone, and for 4,096 of them at most."""
    receiver = ring(ONE)
    for seed in range(50):
        with pytest.raises(Stranger):
            receiver.open(ring(TWO, seed=seed).seal(b"x"))
    assert len(receiver._opened) == 0
    for seed in range(4200):
        receiver.open(ring(ONE, seed=seed).seal(b"x"))
    assert len(receiver._opened) == 4096


def test_bad_keys_are_refused() -> None:
    """Goal: a keyring without keys, or with a key of the wrong length, raises ValueError."""
    for keys in ([], [b"short"], [ONE, bytes(KEY_BYTES + 1)]):
        with pytest.raises(ValueError):
            ring(*keys)
