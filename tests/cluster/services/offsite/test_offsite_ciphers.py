"""Goal: what is sealed is age, as the `age` program knows it; wrong keys and damage are told apart, and no key is quoted."""

import asyncio
import random
import subprocess
import threading
import tracemalloc
from collections.abc import AsyncIterator
from pathlib import Path

import pyrage
import pytest
from cryptography.hazmat.primitives import serialization as forms
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from atoll.errors import Invalid
from peer.services.backup.target.ciphers import SLICE_BYTES, Cipher, for_identities, for_recipient
from peer.services.backup.target.fast_age import CHUNK_BYTES, AgeReader
from peer.services.backup.target.store import TargetError
from tests.support.backup.scripted_store import blocks_of
from tests.support.s3.programs import found

_IDENTITY = pyrage.x25519.Identity.generate()
PRIVATE, PUBLIC = str(_IDENTITY), str(_IDENTITY.to_public())
OTHER = str(pyrage.x25519.Identity.generate())
DATA = random.Random(1).randbytes(600_000)
SEALS, OPENS = for_recipient(PUBLIC), for_identities(PRIVATE)


def joined(blocks: AsyncIterator[bytes]) -> bytes:
    async def main() -> bytes:
        return b"".join([block async for block in blocks])

    return asyncio.run(main())


def ssh_pair(
    key: ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey,
) -> tuple[str, str]:
    private = key.private_bytes(forms.Encoding.PEM, forms.PrivateFormat.OpenSSH, forms.NoEncryption())
    public = key.public_key().public_bytes(forms.Encoding.OpenSSH, forms.PublicFormat.OpenSSH)
    return private.decode(), f"{public.decode()} me@my laptop\n"


@pytest.mark.parametrize("size", [0, 1, 65_535, 65_536, 65_537, SLICE_BYTES, len(DATA)])
@pytest.mark.parametrize("block", [9_999, 65_536, 1 << 20])
def test_streams_and_whole_files_are_one_format(size: int, block: int) -> None:
    data = DATA[:size]
    assert OPENS.open(joined(SEALS.seal_stream(blocks_of(data, block)))) == data
    assert joined(OPENS.open_stream(blocks_of(SEALS.seal(data), block))) == data


@pytest.mark.parametrize("kind", ["age", "ed25519", "rsa"])
def test_the_age_program_opens_what_is_sealed_and_the_reverse(kind: str, tmp_path: Path) -> None:
    def run(program: str, *arguments: str | Path, data: bytes = b"") -> bytes:
        path = found(program) or pytest.skip("age is missing; make test-deps installs it")
        return subprocess.run(
            [path, *arguments], input=data, capture_output=True, check=True, timeout=60
        ).stdout

    if kind == "age":
        private = run("age-keygen").decode()
        public = run("age-keygen", "-y", data=private.encode()).decode()
    else:
        key = rsa.generate_private_key(65537, 2048) if kind == "rsa" else ed25519.Ed25519PrivateKey.generate()
        private, public = ssh_pair(key)
    (tmp_path / "key").write_text(private)
    seals, opens = for_recipient(public), for_identities("\ufeff" + private.replace("\n", "\r\n"))
    assert opens.openable_keys.keys() == {seals.fingerprint} != {SEALS.fingerprint}
    for sealed in (seals.seal(DATA), joined(seals.seal_stream(blocks_of(DATA)))):
        assert run("age", "-d", "-i", tmp_path / "key", data=sealed) == DATA
    assert joined(opens.open_stream(blocks_of(run("age", "-r", public.strip(), data=DATA)))) == DATA


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1])
def test_the_fast_reader_opens_files_of_one_chunk(size: int) -> None:
    identity, data = pyrage.x25519.Identity.generate(), random.randbytes(size)
    sealed = for_recipient(str(identity.to_public())).seal(data)
    assert AgeReader(str(identity)).open(sealed) == (data if size <= CHUNK_BYTES else None)
    assert AgeReader(str(pyrage.x25519.Identity.generate())).open(sealed) is None


def test_the_fast_reader_declines_every_changed_bit_and_length() -> None:
    identity = pyrage.x25519.Identity.generate()
    reader, sealed = AgeReader(str(identity)), for_recipient(str(identity.to_public())).seal(b"plain")
    flipped = [(int.from_bytes(sealed) ^ 1 << bit).to_bytes(len(sealed)) for bit in range(8 * len(sealed))]
    cut = [sealed[:length] for length in range(len(sealed))]
    assert {reader.open(data) for data in (*flipped, *cut, sealed + b"\0")} == {None}


def test_the_fast_reader_declines_the_first_chunk_of_a_longer_file() -> None:
    identity = pyrage.x25519.Identity.generate()
    cipher = for_recipient(str(identity.to_public()))
    first_chunk = cipher.seal(bytes(CHUNK_BYTES + 1))[: len(cipher.seal(bytes(CHUNK_BYTES)))]
    assert AgeReader(str(identity)).open(first_chunk) is None


def test_each_file_has_secrets_of_its_own() -> None:
    """Goal: the same input repeats neither the ephemeral share nor the payload's nonce, and a header opens no other file."""
    one, other = (SEALS.seal(b"x").split(b"\n", 4) for _ in range(2))
    assert one[1] != other[1] and one[4][:16] != other[4][:16]
    with pytest.raises(TargetError):
        OPENS.open(b"\n".join([*one[:4], other[4]]))


def test_a_file_of_more_chunks_than_a_byte_counts() -> None:
    assert OPENS.open(joined(SEALS.seal_stream(blocks_of(DATA * 30, 1 << 20)))) == DATA * 30


def test_any_key_of_a_file_opens() -> None:
    cipher = for_identities(f"# old\n{OTHER}\n\n  # new\n {PRIVATE} \n")
    assert SEALS.fingerprint in cipher.openable_keys and cipher.open(SEALS.seal(b"x")) == b"x"


def test_the_fingerprint_stays_as_targets_have_it() -> None:
    public = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
    assert (
        for_recipient(public).fingerprint
        == for_recipient(public.upper()).fingerprint
        == "cf7e5682313150685bf16e42c4ea48e1"
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (PRIVATE, "a private key"),
        (f"# public key: {PUBLIC}\n{PRIVATE.lower()}", "a private key"),
        (ssh_pair(ed25519.Ed25519PrivateKey.generate())[0], "a private key"),
        (PRIVATE[15:], "not a key"),
        (ssh_pair(ec.generate_private_key(ec.SECP256R1()))[1], "not a key"),
        (ssh_pair(rsa.generate_private_key(65537, 1024))[1], "2048"),
        ("key.pub", "name of its file"),
        ("ssh-ed25519", "whole line"),
        (PUBLIC[:-1], "typing error"),
        (f"age1{'q' * 52}5cu47z", "cannot be used"),  # the point zero
        ("age1pq1" + "l2yq780h" * 244, "post-quantum.*without -pq"),
        (f"{PUBLIC}\n{PUBLIC}", "one key"),
        ("", "one key"),
    ],
    ids=lambda value: value if len(value) < 20 else "key",
)
def test_a_wrong_recipient_is_refused_and_not_quoted(text: str, words: str) -> None:
    with pytest.raises(Invalid, match=words) as caught:
        for_recipient(text)
    assert len(text) < 20 or text[-20:].lower() not in str(caught.value).lower()


def test_a_wrong_identity_file_is_refused_and_not_quoted() -> None:
    locked = rsa.generate_private_key(65537, 2048).private_bytes(
        forms.Encoding.PEM, forms.PrivateFormat.TraditionalOpenSSL, forms.BestAvailableEncryption(b"secret")
    )
    ssh = ssh_pair(ed25519.Ed25519PrivateKey.generate())[0]
    for text, words in {
        PUBLIC: "line 1 .* a public key",
        f"# made today\n{PRIVATE[:-1]}": "line 2 .* not a whole private key",
        "# nothing": "holds no key",
        "AGE-SECRET-KEY-PQ-1" + "2SC5DURZ" * 7: "line 1 .* post-quantum",
        "AGE-PLUGIN-YUBIKEY-1ABC": "plugin",
        "age-encryption.org/v1\n-> scrypt abc 18\n": "passphrase",
        "-----BEGIN AGE ENCRYPTED FILE-----\nabc": "passphrase",
        locked.decode(): "passphrase",
        ssh[:200]: "not a whole SSH key",
    }.items():
        with pytest.raises(Invalid, match=words) as caught:
            for_identities(text)
        assert PRIVATE[20:40] not in str(caught.value)


def test_a_wrong_key_and_damage_are_told_apart() -> None:
    sealed = SEALS.seal(DATA)
    last_chunk = len(DATA) % 65_536 + 16
    changed = sealed[:400_000] + bytes([sealed[400_000] ^ 1]) + sealed[400_001:]
    header = sealed[: sealed.index(b"\n--- ") + 49 + 16]
    damaged = [b"", sealed[:50], header, sealed[:-1], sealed[:-last_chunk], sealed + b"x", changed, DATA]
    for data, cause in [(for_identities(OTHER).seal(DATA), "keys"), *((one, "damaged") for one in damaged)]:
        with pytest.raises(TargetError) as whole:
            OPENS.open(data)
        with pytest.raises(TargetError) as streamed:
            joined(OPENS.open_stream(blocks_of(data)))
        assert whole.value.cause == streamed.value.cause == cause


@pytest.mark.parametrize("cipher", [SEALS, OPENS], ids=["fast_age", "pyrage"])
def test_a_source_that_fails_gives_no_valid_file_and_leaves_no_thread(cipher: Cipher) -> None:
    got = []

    async def main() -> None:
        async for block in cipher.seal_stream(blocks_of(DATA, then=KeyError())):
            got.append(block)

    with pytest.raises(KeyError):
        asyncio.run(main())
    with pytest.raises(TargetError):
        OPENS.open(b"".join(got))
    assert "age" not in [thread.name for thread in threading.enumerate()]


def test_a_stream_passes_in_slices_and_in_flat_memory() -> None:
    """Goal: the event loop has a turn for each slice, however large the blocks are."""
    block = bytes(4 << 20)

    async def blocks() -> AsyncIterator[bytes]:
        for _ in range(4):
            yield block

    async def main() -> list[int]:
        return [len(one) async for one in OPENS.open_stream(SEALS.seal_stream(blocks()))]

    tracemalloc.start()
    try:
        sizes = asyncio.run(main())
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()
    assert sum(sizes) == 16 << 20 and max(sizes) <= 2 * SLICE_BYTES
