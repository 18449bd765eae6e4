"""Seals datagrams with AES-256-GCM, under keys derived from the cluster key. The cluster key can be replaced.

    sealed  format 1 | salt 16 | nonce 12 | ciphertext, tag 16

Random nonces of 96 bits are safe for 2^32 messages under one key. A thousand members would send so many in days. So each
process draws a salt when it starts, and seals with a key of its own, BLAKE2b(cluster key, salt). At ten datagrams a
second that key lasts thirteen years. The salt is part of each datagram, and receivers cache the derived keys. The
cluster id is associated data, so a datagram of another cluster does not open, even with the same key.

A member seals with the first key of its keyring and opens with any. So the cluster key is replaced in three steps: give
every member the keys [old, new], then [new, old], then [new].
"""

import hashlib
from collections import OrderedDict
from collections.abc import Callable, Sequence

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from gossip.errors import Stranger

KEY_BYTES = 32
_SALT, _NONCE, _TAG = 16, 12, 16
SEAL_BYTES = 1 + _SALT + _NONCE + _TAG
_FORMAT = b"\x01"
# How many derived keys are cached: one for each process that sends datagrams, of about a kilobyte.
_REMEMBERED = 4096


class Keyring:
    """Seals datagrams with the first key, and opens them with any. `entropy(n)` returns n unpredictable bytes.

    Raises ValueError if there are no keys, or if one does not have 32 bytes.
    """

    def __init__(self, keys: Sequence[bytes], cluster_id: str, entropy: Callable[[int], bytes]) -> None:
        """Take the keys, and draw a salt. Only a keyring with the same `cluster_id` opens what this one seals."""
        self._entropy = entropy
        self._about = _FORMAT + b"atoll gossip" + cluster_id.encode()
        self.replace(keys)

    def replace(self, keys: Sequence[bytes]) -> None:
        """Use these keys, and a new salt, from now on. `open` then raises Stranger for datagrams sealed with any other
        key. Raises ValueError if there are no keys, or if one does not have 32 bytes."""
        if not keys or any(len(key) != KEY_BYTES for key in keys):
            raise ValueError(f"a keyring needs one or more keys of {KEY_BYTES} bytes")
        self._keys = tuple(keys)
        self._opened: OrderedDict[bytes, AESGCM] = OrderedDict()
        self._salt = self._entropy(_SALT)
        self._sealer = _derive(self._keys[0], self._salt)

    def seal(self, body: bytes) -> bytes:
        """The sealed datagram, SEAL_BYTES longer than `body`."""
        nonce = self._entropy(_NONCE)
        return _FORMAT + self._salt + nonce + self._sealer.encrypt(nonce, body, self._about)

    def open(self, sealed: bytes) -> bytes:
        """Decrypt a datagram and return its body. Raises Stranger if it is damaged, from another cluster, or sealed
        with a key that is not in this keyring."""
        if len(sealed) < SEAL_BYTES or sealed[:1] != _FORMAT:
            raise Stranger("not a sealed datagram")
        salt, nonce, rest = sealed[1:17], sealed[17:29], sealed[29:]
        known = self._opened.get(salt)
        if known is not None:
            try:
                return known.decrypt(nonce, rest, self._about)
            except InvalidTag:
                raise Stranger("a datagram was changed on its way, or forged") from None
        for key in self._keys:
            derived = _derive(key, salt)
            try:
                body = derived.decrypt(nonce, rest, self._about)
            except InvalidTag:
                continue
            # Cached only after success, so that senders without the key cannot fill the cache.
            self._opened[salt] = derived
            if len(self._opened) > _REMEMBERED:
                self._opened.popitem(last=False)
            return body
        raise Stranger("no key of this cluster opens the datagram")


def _derive(key: bytes, salt: bytes) -> AESGCM:
    """The cipher of one process, from the cluster key and the salt of that process."""
    return AESGCM(hashlib.blake2b(key=key, salt=salt, person=b"atoll gossip", digest_size=32).digest())
