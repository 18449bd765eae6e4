"""Encrypts the names of objects in a backup of format 2. docs/internals/formats.md specifies the result exactly.

Each part of a key between slashes becomes one **piece** of its folder, so the target has the same tree as in format 1, and
a restore of one folder lists only that. A piece is encrypted deterministically, in the SIV construction: a keyed hash of the
text and its place is both nonce and authenticator. AES-SIV would add 16 bytes to each piece, and deep keys would not fit.
With 8 bytes, two pieces of one parent get the same nonce by a chance of 2^-64, which reveals only the XOR of those two.

HIDDEN-1  No name at the target, and no byte outside its age files, tells anything about an object's key without the salt,
    except the lengths of its parts, and which leading parts it shares with other keys.
HIDDEN-2  The salt of such a backup never changes. Every record holds it, so a restore needs no other copy.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from functools import lru_cache
from typing import Final

from blake3 import blake3

from peer.services.backup.target.names import ACCOUNTS, BUCKETS, KEY_HASH_BYTES, VISIBLE, Names

LONG_FOLDER_BYTES: Final = 400
"""Holds about as much of a key as format 1's 180 bytes do."""
SHORT_FOLDER_BYTES: Final = 208
"""For a target that refuses long names, such as Garage (FILENAME-2)."""

_TAG_BYTES: Final = 8
_MAX_PIECE_CHARS: Final = 252
"""With its ending, a piece fits the 255 bytes of a file system's name."""
_COMPLETE, _SHORTENED = "@/", "~@/"
_MIN_SHORTENED_CHARS: Final = (_TAG_BYTES + KEY_HASH_BYTES) * 4 // 3 + len(_SHORTENED)
_CACHED_PARENTS: Final = 4096


def name_key_of(salt: bytes) -> bytes:
    return blake3(salt, derive_key_context="atoll backup 2: names").digest()


class HiddenNames(Names):
    """The areas of accounts and bucket settings keep their visible names."""

    is_hidden = True

    def __init__(self, name_key: bytes, folder_bytes: int) -> None:
        self._key = name_key
        self._folder_bytes = folder_bytes
        self._seal_parent = lru_cache(_CACHED_PARENTS)(self._seal_parent_anew)
        self._open_parent = lru_cache(_CACHED_PARENTS)(self._open_parent_anew)

    def folder_of(self, area: str, key: bytes) -> str:
        if area in (ACCOUNTS, BUCKETS):
            return VISIBLE.folder_of(area, key)
        parent, parent_bytes = self._seal_parent(area, key[: key.rfind(b"/") + 1])
        part, has_more_parts, _ = key[parent_bytes:].partition(b"/")
        free_chars = self._folder_bytes - len(parent)
        if not has_more_parts and len(part) <= _bytes_fitting(free_chars - len(_COMPLETE)):
            return parent + self._seal(parent, part) + _COMPLETE
        beginning = part[: _bytes_fitting(free_chars - len(_SHORTENED)) - KEY_HASH_BYTES]
        return parent + self._seal(parent, beginning + blake3(key).digest(KEY_HASH_BYTES)) + _SHORTENED

    def prefix_of(self, area: str, key_prefix: bytes = b"") -> str:
        if area in (ACCOUNTS, BUCKETS):
            return VISIBLE.prefix_of(area, key_prefix)
        parent, _ = self._seal_parent(area, key_prefix[: key_prefix.rfind(b"/") + 1])
        return parent

    def key_of(self, folder: str) -> tuple[str, bytes, bool]:
        """A piece that this key did not encrypt counts as missing, so the result is then incomplete."""
        area = folder.partition("/")[0]
        if area in (ACCOUNTS, BUCKETS):
            return VISIBLE.key_of(folder)
        beginning, last = self._open_folder(folder)
        if last is None:
            return area, beginning, False
        if folder.endswith(_SHORTENED):
            return area, beginning + last[:-KEY_HASH_BYTES], False
        return area, beginning + last, True

    def key_hash(self, folder: str) -> str:
        if folder.endswith(_SHORTENED) and not folder.startswith("."):
            _, last = self._open_folder(folder)
            return (last or b"")[-KEY_HASH_BYTES:].hex()
        return super().key_hash(folder)

    def _open_folder(self, folder: str) -> tuple[bytes, bytes | None]:
        """Return the beginning of the key that the folder's parent stands for, and the text of the last piece."""
        parent, _, piece = folder.removesuffix(_COMPLETE).removesuffix("~").rpartition("/")
        beginning, is_intact = self._open_parent(f"{parent}/")
        return beginning, self._open(f"{parent}/", piece) if is_intact else None

    def _seal_parent_anew(self, area: str, key_prefix: bytes) -> tuple[str, int]:
        """Encrypt as many parts as leave space for a shortened piece. Return the path, and the bytes of the key in it."""
        path, used_bytes = f"{area}/", 0
        for part in key_prefix.split(b"/")[:-1]:
            if len(part) > _bytes_fitting(self._folder_bytes - _MIN_SHORTENED_CHARS - len(path) - 1):
                break
            path += f"{self._seal(path, part)}/"
            used_bytes += len(part) + 1
        return path, used_bytes

    def _open_parent_anew(self, parent: str) -> tuple[bytes, bool]:
        """Return the parts that can be decrypted, each with its slash, and whether those are all."""
        above, is_nested, piece = parent[:-1].rpartition("/")
        if not is_nested:
            return b"", True
        beginning, is_intact = self._open_parent(f"{above}/")
        part = self._open(f"{above}/", piece) if is_intact else None
        return (beginning, False) if part is None else (beginning + part + b"/", True)

    def _seal(self, parent: str, text: bytes) -> str:
        tag = self._tag(parent, text)
        return urlsafe_b64encode(tag + self._apply_stream(parent, tag, text)).rstrip(b"=").decode()

    def _open(self, parent: str, piece: str) -> bytes | None:
        try:
            sealed = urlsafe_b64decode(f"{piece}==")
        except ValueError:
            return None
        tag = sealed[:_TAG_BYTES]
        text = self._apply_stream(parent, tag, sealed[_TAG_BYTES:])
        # Encoded again, because the decoder ignores some bits and characters, and a key must have only one folder.
        is_exact = urlsafe_b64encode(sealed).rstrip(b"=").decode() == piece
        return text if is_exact and self._tag(parent, text) == tag else None

    def _tag(self, parent: str, text: bytes) -> bytes:
        return blake3(b"%b\0%b" % (parent.encode(), text), key=self._key).digest(_TAG_BYTES)

    def _apply_stream(self, parent: str, tag: bytes, text: bytes) -> bytes:
        stream = blake3(b"%b\1%b" % (parent.encode(), tag), key=self._key).digest(len(text))
        return (int.from_bytes(text) ^ int.from_bytes(stream)).to_bytes(len(text))


def _bytes_fitting(chars: int) -> int:
    """Return the length of the longest text whose piece has at most so many characters. It may be negative."""
    return min(chars, _MAX_PIECE_CHARS) * 3 // 4 - _TAG_BYTES
