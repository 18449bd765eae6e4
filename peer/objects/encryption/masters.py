"""The master keys, which seal the keys of buckets. They are stored outside of the cluster's data.

They are read from a text with one key in each line, 64 hex digits; `#` begins a comment. The first key is the newest
one. All of them open sealed keys. To replace a master, put the new one above the old one, and remove the old one when
every bucket's key has been sealed again.

A sealed key is

    format u8 | fingerprint of the master 8 | nonce 12 | AES-256-GCM of the bucket's key, its KeyId as associated data
"""

import math
import os
import re
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from atoll.base.textfile import text_of
from atoll.errors import AtollError, Corrupt, Invalid, Unavailable, invalid_argument

FINGERPRINT_BYTES: Final = 8
MAX_KEYS: Final = 16
MAX_TEXT_BYTES: Final = 64 * 1024
FIRST_KEY_STEPS: Final = (
    "the cluster has no master key. An operator makes one as Atoll's user, outside the data directories, with `(set -C;"
    " umask 077; openssl rand -hex 32 > master.key)`, keeps a copy, because encrypted objects are lost without it, and"
    " restarts Atoll on every machine with that same file as `--encryption-key-file master.key`"
)
_FORMAT: Final = b"\1"
_NONCE_BYTES: Final = 12
_SEALS: Final = "atoll encryption at rest 1: sealing of bucket keys"
_FINGERPRINTS: Final = "atoll encryption at rest 1: fingerprint of a master key"
_KEY: Final = re.compile(r"[0-9a-fA-F]{64}")


def read_masters(file: Path, source: str) -> list[bytes]:
    """Read a file with master keys. Raises Invalid, which names `source`."""
    try:
        with file.open("rb") as opened:
            return masters_in(opened.read(MAX_TEXT_BYTES), source)
    except OSError as error:
        raise Invalid(f"{source} cannot be read: {error.strerror}") from None


def masters_in(text: str | bytes, source: str) -> list[bytes]:
    """Parse master keys. Errors name `source`, and never show the text."""
    if isinstance(text, bytes):  # comments may be in any code page
        text = text_of(text[:MAX_TEXT_BYTES], source, errors="replace").encode("ascii", "replace").decode()
    lines = [line.partition("#")[0].strip() for line in text.removeprefix("\ufeff").splitlines()]
    keys = [line for line in lines if line]
    if not keys or len(keys) > MAX_KEYS or not all(map(_KEY.fullmatch, keys)):
        raise invalid_argument(
            f"{source} holds no master key: give 64 hex digits, as `openssl rand -hex 32` prints them, or a few such lines"
        )
    return [bytes.fromhex(line) for line in keys]


def fingerprint_of(master: bytes) -> bytes:
    """Return a few bytes that identify a master key, and reveal nothing else about it."""
    return blake3(master, derive_key_context=_FINGERPRINTS).digest()[:FINGERPRINT_BYTES]


Source = Callable[[], Awaitable[Sequence[bytes]]]
"""Reads the master keys again. Raises AtollError."""


class MissingMaster(Unavailable):
    code = "EncryptionKeyMissing"


class Masters:
    def __init__(
        self, keys: Sequence[bytes] = (), source: Source | None = None, *, every_s: float = math.inf, problem: str = ""
    ) -> None:  # fmt: skip
        """`source` reloads the keys, every `every_s` and when one is missing. `problem`: why they could not be read."""
        self._source = source
        self.every_s = every_s
        self.problem = problem
        self.on_reload: list[Callable[[], None]] = []
        self._set_keys(keys)

    def _set_keys(self, keys: Sequence[bytes]) -> None:
        self.keys = tuple(keys)
        seals = {fingerprint_of(key): blake3(key, derive_key_context=_SEALS).digest() for key in keys}
        self._seals = {fingerprint: AESGCM(key) for fingerprint, key in seals.items()}

    async def renew(self) -> None:
        """Reload the keys. On failure the present ones stay."""
        if self._source is None:
            return
        try:
            self._set_keys(await self._source())
            self.problem = ""
        except AtollError as error:
            self.problem = str(error)
            raise
        for listener in self.on_reload:
            listener()

    @property
    def fingerprints(self) -> list[bytes]:
        """The fingerprints of all masters, that of the newest one first."""
        return list(self._seals)

    def seal(self, master: bytes, key: bytes, aad: bytes) -> bytes:
        """Seal a bucket key with the master of this fingerprint. `open` needs the same associated data, `aad`."""
        aead = self._seals.get(master)
        if aead is None:
            raise missing_master(master)
        nonce = os.urandom(_NONCE_BYTES)
        return _FORMAT + master + nonce + aead.encrypt(nonce, key, aad)

    def open(self, sealed: bytes, aad: bytes) -> bytes:
        if sealed[:1] != _FORMAT:
            raise Corrupt("a bucket's key has a format this version does not know; upgrade this peer")
        aead = self._seals.get(sealed_by(sealed))
        if aead is None:
            raise missing_master(sealed_by(sealed))
        start = 1 + FINGERPRINT_BYTES
        nonce, content = sealed[start : start + _NONCE_BYTES], sealed[start + _NONCE_BYTES :]
        try:
            return aead.decrypt(nonce, content, aad)
        except InvalidTag, ValueError:
            raise Corrupt("a bucket's key does not open: its copy is damaged") from None


def sealed_by(sealed: bytes) -> bytes:
    """Return the fingerprint of the master that sealed a key."""
    return sealed[1 : 1 + FINGERPRINT_BYTES]


def missing_master(fingerprint: bytes = b"") -> MissingMaster:
    which = f" {fingerprint.hex()}" if fingerprint else ""
    return MissingMaster(
        f"this peer lacks the master key{which} for encrypted buckets; start it with --encryption-key-file, or ask"
        " another peer"
    )
