"""Keeps the secrets of an encrypted cluster off its data disks.

The master key opens DIR/cluster.key. The cluster key opens the root secret in the epoch, and the secrets in DIR/root.json
and DIR/peer.json. The cluster key is sealed to a public key that is derived from the master key, its **recipient**. So a
peer can store a new cluster key while it lacks the master key.

SEAL-1  A disk starts with the cluster's master key, or with a plain copy of its cluster key. So a key file gains a
    recipient at once, and loses one only while the peer has the master key that the cluster uses.
SEAL-2  DIR/cluster.key gets a key before the other files are sealed with it, and keeps it until they are sealed anew.
SEAL-3  Nothing stays sealed below SEALED_LEVEL, where a release without seals may still run on the same disk.

A plain hash of a secret that somebody chose would confirm a guess. So such a hash is stored only sealed, or keyed.
"""

import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, Final

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from atoll.errors import AtollError, Corrupt, StartupError
from peer.base.rootkey import FOUNDING, ROOT_KEY, ROOT_OFF, SEALED, SECRET_URLS
from peer.identity.accounts.sealing import Sealer, fingerprint_of
from peer.storage.datadir import KEY_BYTES, KeyLine, SealedKey, read_cluster_keys
from ring.epoch import KEY_FINGERPRINT_BYTES, Epoch
from ring.levels import SEALED_LEVEL

FORMER_KEYS: Final = b"former cluster keys"
_ROOT_SECRET: Final = b"root secret"
_FILE_SECRETS: Final = b"secrets of a file"
_SECRET_ENTRIES: Final = ("secret_key", *SECRET_URLS)
_RECIPIENTS: Final = "atoll encryption at rest 1: sealing of cluster keys"
_HPKE: Final = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)


class Locked(StartupError):
    """No key at hand opens a sealed key file."""


# --- the cluster key


def fingerprints(lines: Iterable[KeyLine]) -> list[bytes]:
    """Identify the keys of a file without opening them."""
    return [line.fingerprint if isinstance(line, SealedKey) else fingerprint_of(line) for line in lines]


def recipients_in(lines: Iterable[KeyLine]) -> set[bytes]:
    return {recipient for line in lines if isinstance(line, SealedKey) for recipient, _ in line.boxes}


def recipients_of(masters: Iterable[bytes]) -> set[bytes]:
    return {_private_key(master).public_key().public_bytes_raw() for master in masters}


def lines_for(keys: Iterable[bytes], recipients: Collection[bytes]) -> list[KeyLine]:
    """The lines of a key file; plain ones without recipients."""
    return [_seal_key(key, recipients) if recipients else key for key in keys]


def _seal_key(key: bytes, recipients: Iterable[bytes]) -> SealedKey:
    fingerprint = fingerprint_of(key)
    boxes = (
        (recipient, _HPKE.encrypt(key, X25519PublicKey.from_public_bytes(recipient), fingerprint))
        for recipient in sorted(recipients)
    )
    return SealedKey(fingerprint, tuple(boxes))


def open_key(line: SealedKey, master: bytes) -> bytes | None:
    private = _private_key(master)
    if box := dict(line.boxes).get(private.public_key().public_bytes_raw()):
        with suppress(InvalidTag):
            return _HPKE.decrypt(box, private, line.fingerprint)
    return None


def _private_key(master: bytes) -> X25519PrivateKey:
    return X25519PrivateKey.from_private_bytes(blake3(master, derive_key_context=_RECIPIENTS).digest())


class Keyring:
    """Opens key files. It remembers the keys that it has seen, as a plain key in one file opens its line in another."""

    def __init__(self, masters: Callable[[], Sequence[bytes]] = tuple) -> None:
        """`masters` is called only for a key that is not known yet. It may raise AtollError."""
        self.masters = masters
        self._known: dict[bytes, bytes] = {}
        self._problem = ""

    def open(self, *files: Sequence[KeyLine]) -> list[list[bytes]]:
        """The keys of each file, without those that stay sealed."""
        lines = list(chain(*files))
        self._known |= {fingerprint_of(line): line for line in lines if isinstance(line, bytes)}
        sealed = [one for one in lines if isinstance(one, SealedKey) and one.fingerprint not in self._known]
        try:
            for master in self.masters() if sealed else ():
                self._known |= {line.fingerprint: key for line in sealed if (key := open_key(line, master))}
        except AtollError as error:
            self._problem = f" ({str(error).partition('; ')[0]})"
        names = (dict.fromkeys(fingerprints(file)) for file in files)
        return [[self._known[name] for name in file if name in self._known] for file in names]

    def read(self, file: Path, lines: Sequence[KeyLine] = ()) -> list[bytes]:
        """The keys of a file that open. It is read unless its `lines` are given. Raises Locked if none of them opens."""
        lines = lines or read_cluster_keys(file)
        (keys,) = self.open(lines)
        if lines and not keys:
            raise Locked(
                f"{file} is sealed with a master key that is not at hand{self._problem}; give Atoll that master key, or a"
                " plain copy of the cluster key as --cluster-key-file. If the master key was replaced while this disk was"
                " away, you can also add the line of another disk's cluster.key at the top of that file"
            )
        return keys


def former_keys(key: bytes, record: bytes) -> list[bytes]:
    """The keys in an `Epoch.key_record` that names `key`, the oldest first."""
    joined = Sealer(key).open(record[KEY_FINGERPRINT_BYTES:], FORMER_KEYS) if record else b""
    return [joined[at : at + KEY_BYTES] for at in range(0, len(joined), KEY_BYTES)]


# --- the root secret in the epoch


def with_sealed_root(epoch: Epoch, keys: Sequence[bytes]) -> Epoch:
    """Seal the root secret with the epoch's cluster key, if its level allows. `keys` are those of a key file."""
    secret = with_plain_root(epoch, keys).root_secret_key
    if epoch.format_level < SEALED_LEVEL or isinstance(secret, bytes):
        return epoch
    sealer = Sealer(named_by(epoch, keys) or keys[-1])
    if isinstance(epoch.root_secret_key, bytes):
        with suppress(Corrupt):
            sealer.open_token(epoch.root_secret_key, _ROOT_SECRET)
            return epoch
    return replace(epoch, root_secret_key=sealer.seal(secret.encode(), _ROOT_SECRET))


def with_plain_root(epoch: Epoch, keys: Sequence[bytes]) -> Epoch:
    """Open the root secret. One that does not open stays sealed, so that `atoll recover root` can still replace it."""
    if isinstance(epoch.root_secret_key, str):
        return epoch
    with suppress(Corrupt):
        former = former_keys(key, epoch.key_record) if (key := named_by(epoch, keys)) else []
        return replace(epoch, root_secret_key=_open(epoch.root_secret_key, _ROOT_SECRET, [*keys, *former]))
    return epoch


def named_by(epoch: Epoch, keys: Iterable[bytes]) -> bytes | None:
    """The key that the epoch puts in use. None if `keys` lack it, or if the ring has never replaced its key."""
    return next((key for key in keys if epoch.key_record.startswith(fingerprint_of(key))), None)


def _open(sealed: bytes, about: bytes, keys: Iterable[bytes]) -> str:
    for key in keys:
        with suppress(Corrupt):
            return Sealer(key).open(sealed, about).decode()
    raise Corrupt("its secrets are sealed with another cluster key")


# --- DIR/root.json and DIR/peer.json


def sealed_document(document: Mapping[str, Any], key: bytes | None) -> dict[str, Any]:
    """Move the secrets of a plain document into its entry SEALED. Without a key they stay plain."""
    secrets = {
        name: document[name] for name in _SECRET_ENTRIES if document.get(name, "") not in ("", ROOT_OFF)
    }
    if ROOT_KEY in document.get(FOUNDING, ()):
        secrets[FOUNDING] = document[FOUNDING]
    if key is None or not secrets:
        return dict(document)
    rest = {name: value for name, value in document.items() if name not in secrets}
    return rest | {SEALED: Sealer(key).seal(json.dumps(secrets).encode(), _FILE_SECRETS).hex()}


def plain_document(document: Mapping[str, Any], keys: Iterable[bytes]) -> dict[str, Any]:
    """The reverse of `sealed_document`. Raises Corrupt."""
    rest = dict(document)
    if SEALED not in rest:
        return rest
    try:
        sealed = bytes.fromhex(rest.pop(SEALED))
    except TypeError, ValueError:
        raise Corrupt("its sealed secrets are damaged") from None
    return {**rest, **json.loads(_open(sealed, _FILE_SECRETS, keys))}


def opened_if_possible(stored: Any, keys: Iterable[bytes]) -> Any:
    """The content of a file, which may be missing or damaged, with its sealed entries if one of the keys opens them."""
    with suppress(Corrupt):
        if isinstance(stored, dict):
            return plain_document(stored, keys)
    return stored


def is_form_of(stored: Any, document: Mapping[str, Any], key: bytes | None) -> bool:
    """Whether `sealed_document(document, key)` could have returned `stored`."""
    if not isinstance(stored, dict) or stored.keys() != sealed_document(document, key).keys():
        return False
    with suppress(Corrupt):
        return plain_document(stored, [key] if key else []) == document
    return False
