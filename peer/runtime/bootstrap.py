"""Founds a cluster once, in a job that may run any number of times: `atoll init`, for containers.

An orchestrator starts all peers with the same options. A peer with the option to found would found a second cluster
after it lost its disk. So a job founds the cluster before the peers start. It puts the cluster key into a directory of
its own, `secrets`, from which the peers read it. A cluster is founded only if both rules hold:

FOUND-1  `secrets` holds no cluster key. The key is written there last, when everything else is durable.
FOUND-2  No directory of another peer holds a cluster key. A key there shows that the cluster exists. The job then copies
    that key to `secrets` again, so that a peer that lost its disk can join.

If a directory is missing, its disk may not be mounted, so nothing is founded. If a job was interrupted, the next run
completes the founding in the same directory.
"""

import contextlib
import fcntl
import io
import os
from collections.abc import Iterator, Sequence
from itertools import combinations
from pathlib import Path

from atoll.errors import StartupError
from peer.base.system import exists, is_dir
from peer.runtime.local_keys import plain_file
from peer.runtime.run import found
from peer.runtime.settings import PeerConfig, is_initialised
from peer.services.clusterkey.sealed import fingerprints
from peer.storage.datadir import KEY_FILE, ROOT_FILE, read_cluster_keys
from peer.storage.durable import write_file

KEY_FILES = (ROOT_FILE, "ca.pem", KEY_FILE)
"""The files that are copied from the founder's directory to `secrets`; the key last (FOUND-1)."""


def found_once(config: PeerConfig, secrets: Path, others: Sequence[Path]) -> str:
    """Found a cluster in `config.data` if there is none (FOUND-1, FOUND-2). Return a sentence that says what was done.

    `secrets` is the directory from which peers read the cluster key. If it has none, the KEY_FILES that exist are
    copied there, from the founder or from a peer that has run already. `others` are the directories of the other peers.

    Raises StartupError if `secrets` or one of `others` is missing, if a used directory has no cluster key, if the
    directories belong to different clusters, or if another founding is running; then nothing was founded. Raises an
    AtollError if the founder's start fails.
    """
    for path in (secrets, *others):
        if not is_dir(path):
            raise StartupError(f"{path} does not exist; mount it first, or a second cluster might be founded")
    with _locked(secrets):
        kept = read_cluster_keys(secrets / KEY_FILE)
        used = [path for path in (config.data, *others) if _was_used(path, path == config.data)]
        keys = {path: read_cluster_keys(path / KEY_FILE) for path in used}
        if kept:
            keys[secrets] = kept
        if gone := [path for path, key in keys.items() if not key]:
            raise StartupError(f"{gone[0] / KEY_FILE} is missing; copy it from another peer's directory")
        if any(
            set(fingerprints(one)).isdisjoint(fingerprints(other))
            for one, other in combinations(keys.values(), 2)
        ):
            names = ", ".join(map(str, keys))
            raise StartupError(
                f"{names} belong to different clusters; nothing was done. Name only directories of one cluster"
            )
        if kept:
            return f"nothing to do: the cluster exists already, as {secrets / KEY_FILE} is there"
        if used:
            _copy_keys(used[0], secrets, config)
            done = (
                f"nothing was founded: a peer has run in {used[0]}; its cluster's key was copied to {secrets}"
            )
            if exists(secrets / ROOT_FILE):
                return done
            return f"{done}. The root key, {ROOT_FILE}, is lost with the founder's disk: put your copy of it there"
        # Founding prints the root key, which must not get into the logs of containers.
        with contextlib.redirect_stdout(io.StringIO()):
            found(config)
        _copy_keys(config.data, secrets, config)
        return f"founded a cluster in {config.data}; its keys are in {secrets}"


def _was_used(path: Path, own: bool) -> bool:
    """Whether the directory has a peer.json or a cluster key. In the founder's directory (`own`) the key alone does not
    count, because an interrupted founding leaves it there."""
    return is_initialised(path) or (not own and exists(path / KEY_FILE))


def _copy_keys(data: Path, secrets: Path, config: PeerConfig) -> None:
    """Copy KEY_FILES from a data directory to `secrets`, as far as they exist, and unsealed."""
    sources = ("encryption_key_file", "encryption_key_command")
    given = {name: value for name in sources if (value := getattr(config, name))}
    for name in KEY_FILES:
        with contextlib.suppress(FileNotFoundError):
            write_file(secrets / name, plain_file(data / name, given))


@contextlib.contextmanager
def _locked(secrets: Path) -> Iterator[None]:
    """Hold the lock that keeps two jobs from founding two clusters. Raises StartupError if another job has it."""
    lock = os.open(secrets, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise StartupError(
                f"{secrets} is in use by another `atoll init`; wait until it has ended"
            ) from None
        yield
    finally:
        os.close(lock)
