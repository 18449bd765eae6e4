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

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain, takewhile
from pathlib import Path
from typing import Final

from atoll.errors import Corrupt, StartupError
from peer.base.system import is_file
from peer.identity.accounts.sealing import Sealer, fingerprint_of
from peer.services.clusterkey import sealed
from peer.services.clusterkey.sealed import Keyring
from peer.storage.datadir import (
    KEY_FILE,
    KEYS_MOST,
    PEER_FILE,
    ROOT_FILE,
    DataDir,
    KeyLine,
    SealedKey,
    read_cluster_keys,
)
from ring.epoch import KEY_FINGERPRINT_BYTES, Epoch
from ring.levels import SEALED_LEVEL

log = logging.getLogger("peer.clusterkey.held")

GRACE_S: Final = 5.0
"""Longer than a client's request may take, so that none under way loses its connections to other peers."""
NOTE: Final = b"cluster key"
"""The row of `meta` with the fingerprint of the key in use, for a ring that has never replaced its key."""


class ClusterKeys:
    """Use it on the event loop; other threads may call `accepted`."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        directory: DataDir,
        given: Path | None,
        noted: bytes | None,
        keyring: Keyring | None = None,
    ) -> None:
        """`given`: the file of `--cluster-key-file`. `noted`: the row NOTE; without it the directory's last key is taken
        to be in use. Call `follow` next."""
        self._loop = loop
        self._directory = directory
        self._given = given
        self._keyring = keyring or Keyring()
        lines = directory.cluster_keys()
        self._held = self._keyring.read(directory.path / KEY_FILE)
        """The new keys, then the one in use."""
        self._first = noted or sealed.fingerprints(lines)[-1]
        self._record = b""
        self._level: int | None = None
        self._is_sealed = bool(sealed.recipients_in(lines))
        self._checked: Sequence[bytes] = ()
        """The last list of master keys that was seen to include the one that the cluster uses."""
        self._stored_for: tuple[Sequence[bytes], Sequence[bytes]] | None = None
        """The master keys and `_checked`, as they were when the files were last brought up to date."""
        self._problem = ""
        self._leaving: tuple[bytes, ...] = ()
        self.former: Sequence[bytes] = ()
        """The oldest first."""
        self.sealer = Sealer(self._held[-1])
        self.on_change: list[Callable[[], None]] = []
        """Called when `accepted` has changed. Until somebody listens there are no connections, and so there is no grace."""

    @property
    def in_use(self) -> bytes:
        return self._held[-1]

    @property
    def new(self) -> Sequence[bytes]:
        return self._held[:-1]

    @property
    def sealing_key(self) -> bytes | None:
        """The key for the secrets in the directory's other files; None if the directory is not sealed."""
        return self.in_use if self._is_sealed else None

    def seal_root(self, epoch: Epoch) -> Epoch:
        return sealed.with_sealed_root(epoch, self._held)

    def open_root(self, epoch: Epoch) -> Epoch:
        return sealed.with_plain_root(epoch, self._held)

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
        record, level = (b"", None) if epoch is None else (epoch.key_record, epoch.format_level)
        if (record, level) == (self._record, self._level) and self.on_change:
            return
        self._record, self._level = record, level
        self._take([self._held])
        self._try_to_store()

    def follow_masters(self, *, checked: bool = False) -> None:
        """Seal the directory for the present master keys. `checked`: they include the one that the cluster uses."""
        if checked:
            self._checked = self._keyring.masters()
        if self._stored_for != (self._keyring.masters(), self._checked):  # otherwise let the disk sleep
            self._try_to_store()

    def _try_to_store(self) -> None:
        self._stored_for = None
        try:
            self._read_files()
            # While this peer was away, its ring may have reached the level. Then a new key must never be stored plain.
            may_seal_soon = (
                not self._is_sealed and self._keyring.masters() and (self._level or 0) < SEALED_LEVEL
            )
            if not (self.new and may_seal_soon):
                self._store()
            self._stored_for, self._problem = (self._keyring.masters(), self._checked), ""
        except StartupError as error:
            if str(error) != self._problem:
                log.warning("%s", error)
            self._problem = str(error)

    def read(self) -> bytes:
        """Take new keys from the files, and bring DIR/cluster.key up to date (CKEY-3). Return the key that is to be in
        use: the first one of the file that the operator edits. Raises StartupError."""
        given, kept = self._read_files()
        self._store()
        is_moved_up = given == kept and given[:1] == [self.in_use]  # a line that was added at the end
        return self._held[0] if is_moved_up or not given else given[0]

    def _read_files(self) -> list[list[bytes]]:
        files = self._keyring.open(read_cluster_keys(self._file()), self._directory.cluster_keys())
        self._take([*files, self._held])
        return files

    def _store(self) -> None:
        if self.missing() is not None:
            return
        lines = self._directory.cluster_keys()
        recipients = self._recipients(lines)
        # A line that does not open may be a new key that this peer has reported (CKEY-3).
        known = sealed.fingerprints([*self.former, *self._keyring.open(lines)[0]])
        unopened = [line for line in lines if isinstance(line, SealedKey) and line.fingerprint not in known]
        if not self.new and self._is_stored(lines, recipients):  # an editor may not have synced a new key
            return
        try:
            # After a crash between these writes, the key file must still open the other two (SEAL-2).
            if recipients and self._wanted not in sealed.fingerprints(lines):
                added = sealed.lines_for([self.in_use], recipients)
                self._directory.write_cluster_keys([*added, *lines[1 - KEYS_MOST :]])
            for name in (PEER_FILE, ROOT_FILE):
                self._reseal(name, self.in_use if recipients else None)
            wanted = [*unopened, *sealed.lines_for(self._held, recipients)]
            self._directory.write_cluster_keys(wanted[-KEYS_MOST:])
        except OSError as error:
            raise StartupError(
                f"{self._directory.path / KEY_FILE} cannot be written: {error.strerror}"
            ) from None
        self._is_sealed = bool(recipients)

    def _recipients(self, lines: Sequence[KeyLine]) -> set[bytes]:
        """For whom the key file is to be sealed; nobody if it is to be plain (SEAL-1, SEAL-3)."""
        stored, masters = sealed.recipients_in(lines), self._keyring.masters()
        if self._level is None:
            return stored
        if self._level < SEALED_LEVEL:
            return set()
        if masters and masters == self._checked:
            return sealed.recipients_of(masters)
        if not stored and set(self._held) <= set(lines):
            return set()  # the master key may be a wrong one, and all keys are on the disk in plain already
        return stored | sealed.recipients_of(masters)

    def _is_stored(self, lines: Sequence[KeyLine], recipients: set[bytes]) -> bool:
        """Whether the file has just the key in use, sealed for these recipients, and undamaged."""
        if len(lines) != 1 or sealed.recipients_in(lines) != recipients:
            return False
        line = lines[0]
        if isinstance(line, bytes):
            return line == self.in_use
        opened = (sealed.open_key(line, master) for master in self._keyring.masters())
        return line.fingerprint == self._wanted and all(key == self.in_use for key in opened)

    def _reseal(self, name: str, key: bytes | None) -> None:
        with suppress(Corrupt, StartupError):  # a start writes both files anew
            if isinstance(stored := self._directory.read_json(name), dict):
                plain = sealed.plain_document(stored, [*self._held, *self.former])
                if not sealed.is_form_of(stored, plain, key):
                    self._directory.write_json(name, sealed.sealed_document(plain, key))

    def record_for(self, key: bytes) -> bytes:
        """The `Epoch.key_record` that puts `key` in use. All other keys of this peer become former ones."""
        former = (*self.former, *(one for one in reversed(self._held) if one != key))
        return fingerprint_of(key) + Sealer(key).seal(b"".join(former), sealed.FORMER_KEYS)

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
            self.former = former = sealed.former_keys(key, self._record)
            # A file that still has a former key is from before the replacement. What stands below `key` there was given up.
            lists = (
                lines if set(former).isdisjoint(lines) else takewhile(key.__ne__, lines) for lines in files
            )
            new = [one for one in dict.fromkeys(chain(*lists)) if one != key and one not in former]
            self._held = [*new[: KEYS_MOST - 1], key]
            self.sealer.use(key, former)
        if not self.on_change or self.accepted() == before:
            return
        if self.in_use != used:
            log.info("the cluster key with the fingerprint %s is in use now", self._wanted.hex())
            self._leaving = (used,)
            self._loop.call_later(GRACE_S, self._end_grace, used)
        for listener in self.on_change:
            listener()

    def _end_grace(self, key: bytes) -> None:
        if self._leaving == (key,) and self.on_change:
            self._leaving = ()
            for listener in self.on_change:
                listener()
