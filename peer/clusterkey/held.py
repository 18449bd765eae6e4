"""The cluster keys of one peer.

A key file has a key in each line, the newest first. The epoch says which is **in use** (`Epoch.key_record`). The record
also has all **former** keys, sealed with the key in use. Any other key in a file is **new**.

CKEY-1  A peer seals and dials with the key in use. Its port also accepts new keys, so peers need not switch at the same
    moment. It accepts the key that was replaced for GRACE_S, and after that no former key, whatever its files say.
CKEY-2  A stored secret opens with a former key, too; a token does not. So no secret depends on the old line of a file, or
    on the end of a resealing.
CKEY-3  A key leaves DIR/cluster.key only after an epoch that replaces it is durable. A new key is durable there before
    the peer reports it.
CKEY-4  A peer that lacks the key in use does not serve. No key is ever sent to it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain, takewhile
from pathlib import Path
from typing import Final

from peer.accounts.sealing import Sealer, fingerprint_of
from peer.base.system import is_file
from peer.errors import StartupError
from peer.storage.datadir import KEY_BYTES, KEY_FILE, KEYS_MOST, DataDir, read_cluster_keys
from ring.epoch import KEY_FINGERPRINT_BYTES, Epoch

log = logging.getLogger(__name__)

GRACE_S: Final = 5.0
"""Longer than a client's request may take, so that none under way loses its connections to other peers."""
NOTE: Final = b"cluster key"
"""The row of `meta` with the fingerprint of the key in use, for a ring that has never replaced its key."""
_ABOUT: Final = b"former cluster keys"


class ClusterKeys:
    """Use it on the event loop; other threads may call `accepted`."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, directory: DataDir, given: Path | None, noted: bytes | None
    ) -> None:
        """`given`: the file of `--cluster-key-file`. `noted`: the row NOTE; without it the directory's last key is taken
        to be in use. Call `follow` next."""
        self._loop = loop
        self._directory = directory
        self._given = given
        self._held = directory.cluster_keys()
        """The new keys, then the one in use."""
        self._first = noted or fingerprint_of(self._held[-1])
        self._record = b""
        self._leaving: tuple[bytes, ...] = ()
        self.former: Sequence[bytes] = ()
        """The oldest first."""
        self.sealer = Sealer(self._held[-1])
        self.on_change: Callable[[], None] | None = None
        """Called when `accepted` has changed. Until it is set there are no connections, and so there is no grace."""

    @property
    def in_use(self) -> bytes:
        return self._held[-1]

    @property
    def new(self) -> Sequence[bytes]:
        return self._held[:-1]

    @property
    def is_settled(self) -> bool:
        """Whether no former key is accepted any more."""
        return not self._leaving

    def accepted(self) -> Sequence[bytes]:
        """The keys of the peer port and of gossip, the one in use first (CKEY-1)."""
        held = self._held
        return (held[-1], *held[:-1], *self._leaving)

    def missing(self) -> StartupError | None:
        """Why this peer must not serve, if it lacks the key in use (CKEY-4)."""
        if fingerprint_of(self.in_use) == self._wanted:
            return None
        return StartupError(
            f"the cluster uses the key with the fingerprint {self._wanted.hex()}, which is not in {self._file()}; add the"
            f" line of DIR/{KEY_FILE} of a running peer at the top of that file, and start this peer again. If you are"
            " replacing the key, the old line has to stay below the new one until `atoll ring rotate-key` has ended"
        )

    def follow(self, epoch: Epoch | None) -> None:
        """Use the key that a durable epoch names. A file that cannot be read or written is only logged."""
        record = b"" if epoch is None else epoch.key_record
        if record == self._record and self.on_change is not None:
            return
        self._record = record
        self._take([self._held])
        try:
            self.read()
        except StartupError as error:
            log.warning("%s", error)

    def read(self) -> bytes:
        """Take new keys from the files, and bring DIR/cluster.key up to date (CKEY-3). Return the key that is to be in
        use: the first one of the file that the operator edits. Raises StartupError."""
        given, kept = read_cluster_keys(self._file()), self._directory.cluster_keys()
        self._take([given, kept, self._held])
        if self.missing() is None and (kept != self._held or self.new):  # an editor may not have synced it
            try:
                self._directory.write_cluster_keys(self._held)
            except OSError as error:
                raise StartupError(
                    f"{self._directory.path / KEY_FILE} cannot be written: {error.strerror}"
                ) from None
        is_moved_up = given == kept and given[:1] == [self.in_use]  # a line that was added at the end
        return self._held[0] if is_moved_up or not given else given[0]

    def record_for(self, key: bytes) -> bytes:
        """The `Epoch.key_record` that puts `key` in use. All other keys of this peer become former ones."""
        former = (*self.former, *(one for one in reversed(self._held) if one != key))
        return fingerprint_of(key) + Sealer(key).seal(b"".join(former), _ABOUT)

    @property
    def _wanted(self) -> bytes:
        return self._record[:KEY_FINGERPRINT_BYTES] or self._first

    def _file(self) -> Path:
        """The file that the operator edits. That of the option may be gone, or have been a pipe."""
        with suppress(OSError):
            if self._given is not None and is_file(self._given):
                return self._given
        return self._directory.path / KEY_FILE

    def _take(self, files: Sequence[Sequence[bytes]]) -> None:
        before, used = self.accepted(), self.in_use
        keys = list(dict.fromkeys(chain(*files)))
        key = next((one for one in keys if fingerprint_of(one) == self._wanted), None)
        if key is None:  # another peer may tell it of an epoch that names one of these
            self._held = [*(one for one in keys if one != used), used]
        else:
            self.former = former = _former(key, self._record)
            # A file that still has a former key is from before the replacement. What stands below `key` there was given up.
            lists = (
                lines if set(former).isdisjoint(lines) else takewhile(key.__ne__, lines) for lines in files
            )
            new = [one for one in dict.fromkeys(chain(*lists)) if one != key and one not in former]
            self._held = [*new[: KEYS_MOST - 1], key]
            self.sealer.use(key, former)
        if self.on_change is None or self.accepted() == before:
            return
        if self.in_use != used:
            log.info("the cluster key with the fingerprint %s is in use now", self._wanted.hex())
            self._leaving = (used,)
            self._loop.call_later(GRACE_S, self._end_grace, used)
        self.on_change()

    def _end_grace(self, key: bytes) -> None:
        if self._leaving == (key,) and self.on_change is not None:
            self._leaving = ()
            self.on_change()


def _former(key: bytes, record: bytes) -> list[bytes]:
    joined = Sealer(key).open(record[KEY_FINGERPRINT_BYTES:], _ABOUT) if record else b""
    return [joined[at : at + KEY_BYTES] for at in range(0, len(joined), KEY_BYTES)]
