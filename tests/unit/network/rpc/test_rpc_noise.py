"""Goal: the handshake is Noise_NNpsk0_25519_AESGCM_SHA256 to the byte, and any deviation ends it."""

import json
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import ProtocolError
from peer.network.rpc.noise import LAST_NONCE, TAG_BYTES, Cipher, Handshake, SealError
from tests import FIXTURES
from tests.support.effort import examples

VECTORS: list[dict[str, Any]] = json.loads((FIXTURES / "noise_nnpsk0.json").read_text())["vectors"]
KEY = bytes(range(32))
OTHER_KEY = bytes(range(1, 33))


def pair(key: bytes = KEY, other: bytes = KEY, prologue: bytes = b"p") -> tuple[Handshake, Handshake]:
    """An initiator and a responder. Unless given otherwise, they have the same key and prologue."""
    return (
        Handshake(initiator=True, key=key, prologue=b"p"),
        Handshake(initiator=False, key=other, prologue=prologue),
    )


def established() -> tuple[tuple[Cipher, Cipher], tuple[Cipher, Cipher]]:
    """The ciphers of an initiator and of a responder after their handshake, each as (to send, to receive)."""
    initiator, responder = pair()
    responder.read_first(initiator.write_first())
    initiator.read_second(responder.write_second())
    return initiator.split(), responder.split()


@pytest.mark.parametrize("vector", VECTORS, ids=range(len(VECTORS)))
def test_handshake_and_transport_match_independent_test_vectors(vector: dict[str, Any]) -> None:
    """Goal: every byte of handshake and transport is that of an independent implementation."""
    key, prologue = bytes.fromhex(vector["psk"]), bytes.fromhex(vector["prologue"])
    i, r = (
        Handshake(
            initiator=role == "initiator",
            key=key,
            prologue=prologue,
            ephemeral=bytes.fromhex(vector[f"{role}_ephemeral"]),
        )
        for role in ("initiator", "responder")
    )
    messages = [(bytes.fromhex(m["payload"]), bytes.fromhex(m["ciphertext"])) for m in vector["messages"]]
    (first, sealed_first), (second, sealed_second) = messages[:2]
    assert i.write_first(first) == sealed_first
    assert r.read_first(sealed_first) == first
    assert r.write_second(second) == sealed_second
    assert i.read_second(sealed_second) == second
    assert i.hash == r.hash == bytes.fromhex(vector["handshake_hash"])
    (i_send, i_receive), (r_send, r_receive) = i.split(), r.split()
    for n, (payload, sealed) in enumerate(messages[2:]):
        send, receive = ((i_send, r_receive), (r_send, i_receive))[n % 2]
        assert send.seal(payload) == sealed
        assert receive.open(sealed) == payload


def test_a_wrong_key_or_version_is_noticed_in_the_first_message() -> None:
    """Goal: the responder refuses the first message of an initiator with another key or prologue."""
    for initiator, responder in (pair(other=OTHER_KEY), pair(prologue=b"q")):
        with pytest.raises(SealError):
            responder.read_first(initiator.write_first())


def test_a_responder_without_the_key_is_noticed() -> None:
    """Goal: the initiator refuses the answer of a responder that does not have the key, and a public key with which anyone
    could compute the shared secret."""
    initiator, _ = pair()
    _, stranger = pair(other=OTHER_KEY)
    initiator.write_first()
    with pytest.raises(SealError):
        initiator.read_second(stranger._write_ephemeral() + bytes(TAG_BYTES))
    initiator, _ = pair()
    initiator.write_first()
    with pytest.raises(ProtocolError, match="degenerate"):
        initiator.read_second(bytes(48))


@given(st.integers(0, 47), st.integers(0, 7))
@example(31, 7)  # X25519 ignores this bit of a public key; the transcript hash does not
@settings(deadline=None, max_examples=examples(60))
def test_any_flipped_bit_of_the_handshake_fails(at: int, bit: int) -> None:
    """Goal: a handshake message with one changed bit is refused."""
    initiator, responder = pair()
    first = bytearray(initiator.write_first())
    first[at] ^= 1 << bit
    with pytest.raises(ProtocolError):
        responder.read_first(bytes(first))
    initiator, responder = pair()
    responder.read_first(initiator.write_first())
    second = bytearray(responder.write_second())
    second[at] ^= 1 << bit
    with pytest.raises(ProtocolError):
        initiator.read_second(bytes(second))


@given(st.binary(max_size=200))
@settings(deadline=None, max_examples=examples(100))
def test_garbage_in_the_handshake_is_a_protocol_error(garbage: bytes) -> None:
    """Goal: the handshake decoder raises nothing but ProtocolError."""
    initiator, responder = pair()
    with pytest.raises(ProtocolError):
        responder.read_first(garbage)
    initiator.write_first()
    with pytest.raises(ProtocolError):
        initiator.read_second(garbage)


def test_messages_cannot_be_replayed_reordered_or_reflected() -> None:
    """Goal: a sealed message can be opened only once, only in the order of sending, and only by the other side."""
    (send, back), (_, receive) = established()
    one, two = send.seal(b"one"), send.seal(b"two")
    assert receive.open(one) == b"one"
    with pytest.raises(SealError):
        receive.open(one)
    (send, back), (_, receive) = established()
    one, two = send.seal(b"one"), send.seal(b"two")
    with pytest.raises(SealError):
        receive.open(two)
    with pytest.raises(SealError):
        back.open(one)


def test_nonces_run_out_before_they_repeat() -> None:
    """Goal (NOISE-1): the last allowed nonce is used once, then the connection ends."""
    cipher = Cipher(KEY)
    cipher.nonce = LAST_NONCE
    cipher.seal(b"last")
    with pytest.raises(ProtocolError, match="nonces"):
        cipher.seal(b"one too many")


def test_seal_into_and_open_into_agree_with_seal_and_open() -> None:
    """Goal: `seal_into` and `open_into` have the same results as `seal` and `open`."""
    for size in (0, 1, 15, 16, 100_000):
        plain = bytes(i & 255 for i in range(size))
        (send, _), (_, receive) = established()
        out = bytearray(size + TAG_BYTES + 5)
        n = send.seal_into(memoryview(plain), memoryview(out))
        assert n == size + TAG_BYTES
        assert receive.open(bytes(out[:n])) == plain
        sealed, opened = memoryview(send.seal(plain)), bytearray(size + 5)
        assert receive.open_into(sealed, memoryview(opened)) == size
        assert opened[:size] == plain
        with pytest.raises(SealError):
            receive.open_into(sealed, memoryview(opened))
    with pytest.raises(SealError):
        receive.open_into(memoryview(bytes(3)), memoryview(bytearray(3)))


def test_a_key_of_the_wrong_length_raises_value_error() -> None:
    """Goal: a key of another length raises ValueError, as the caller is wrong, and not ProtocolError, which blames the
    other side."""
    with pytest.raises(ValueError, match="32 bytes"):
        Handshake(initiator=True, key=b"short", prologue=b"")
