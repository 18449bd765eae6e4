"""The files that show which peer a data directory belongs to: DIR/cluster.key, DIR/peer.json and, at the founder
and on the disks of a machine, DIR/root.json."""

import logging
import os
import shlex
import sys
from functools import partial

from atoll.base.addresses import address_text, is_loopback
from atoll.errors import StartupError
from peer.base.rootkey import ROOT_OFF
from peer.base.system import exists
from peer.runtime import advertise, founding, masterkeys
from peer.runtime.local_keys import KEY_FILE_ENTRY
from peer.runtime.settings import DEFAULT_PORT, PEER_FILE, PeerConfig
from peer.services.clusterkey import sealed
from peer.services.clusterkey.sealed import Keyring
from peer.storage.datadir import CLUSTER_FILE, KEY_BYTES, KEY_FILE, ROOT_FILE, DataDir, read_cluster_keys
from ring.epoch import Epoch

log = logging.getLogger(__name__)

BOTH_KEYS = (
    "If the key was replaced, write both into that file, the new one above the old one. The old one is the line in the"
    f" disk's {KEY_FILE}"
)


def cluster_keys(config: PeerConfig, directory: DataDir, keyring: Keyring | None = None) -> list[bytes]:
    """Return the keys of both key files, and write DIR/cluster.key if the peer is new. `ClusterKeys` keeps it from then on.

    Until the peer has entered a ring, the key of `--cluster-key-file` replaces the directory's, which a refused start
    may have left. If neither exists, `--found` makes a random key, unless a peer was in a ring with this directory.

    Raises StartupError if there is no key, if a key file is damaged or does not open, or if the named file is missing.
    After the peer has entered a ring, it also does so if the two files have no key in common.
    """
    keyring = keyring or Keyring(partial(masterkeys.read, config))
    kept = directory.cluster_keys()
    given = read_cluster_keys(config.cluster_key_file) if config.cluster_key_file is not None else []
    if config.cluster_key_file is not None and not given:
        raise StartupError(
            f"{config.cluster_key_file} does not exist; copy DIR/cluster.key of a running peer there"
        )
    entered = directory.read_json(PEER_FILE) is not None
    if kept and (entered or not given):
        if given and set(sealed.fingerprints(given)).isdisjoint(sealed.fingerprints(kept)):
            raise StartupError(
                f"{config.cluster_key_file} is the key of another cluster than that of {directory.path}. {BOTH_KEYS}"
            )
        opened, _ = keyring.open(given, kept)
        return list(dict.fromkeys((*opened, *keyring.read(directory.path / KEY_FILE, kept))))
    keys = keyring.read(config.cluster_key_file, given) if config.cluster_key_file else []
    if not keys:
        if entered or exists(directory.path / CLUSTER_FILE):
            raise StartupError(
                f"{directory.path / KEY_FILE} is missing, although a peer has run there; copy it from another peer's"
                " directory or from a backup. A new key would fit neither the other peers nor the stored secrets"
            )
        if not config.found:
            raise StartupError(
                f"joining needs the cluster's key: give --cluster-key-file F with a copy of DIR/cluster.key of a"
                f" running peer, or put it into {directory.path}"
            )
        keys = [os.urandom(KEY_BYTES)]
    # Sealed before the ring's level is known, because a plain key would stay in the disk's free space.
    recipients = sealed.recipients_in(given) | sealed.recipients_of(keyring.masters())
    directory.write_cluster_keys(sealed.lines_for(keys, recipients))
    return keys


def write_files(
    directory: DataDir, config: PeerConfig, me: str, epoch: Epoch, key: bytes | None = None
) -> None:
    """Write the member id `me` and the options for a restart to DIR/peer.json. With `--found`, if DIR/root.json is
    missing, also write the root key there, and print it; its secret only to a terminal.

    Here and below, `epoch` comes from `ClusterKeys.open_root`, and `key` is `ClusterKeys.sealing_key`.
    """
    if directory.read_json(ROOT_FILE) is None and config.found and epoch.root_access_key:
        write_root_key(directory, epoch, key)
        secret = f"  secret key  {epoch.root_secret_key!s}\n" if sys.stdout.isatty() else ""
        print(
            f"founded cluster {epoch.cluster_id}\n  access key  {epoch.root_access_key}\n"
            f"{secret}  kept in     {directory.path / ROOT_FILE}",
            flush=True,
        )
    follow_root_key(directory, epoch, key)
    write_options(directory, config, me, key)


def next_steps(config: PeerConfig, cluster_id: str) -> str:
    """What the founder of a cluster does next, as commands for a shell."""
    host, data = config.advertised_host, config.data.absolute()
    seed = address_text(host, config.peer_port)
    api = f"{'https' if config.serves_tls else 'http'}://{address_text(host, config.api_port)}"
    name = f"cluster-{cluster_id[:6]}"  # a fixed name could replace the profile of another cluster
    profile = ["atoll", "profile", "add", name, "--default", "--endpoint", api]
    profile += ["--credentials-file", str(data / ROOT_FILE)]
    if is_loopback(host):
        where = "on this machine"
        port = config.s3_port + 10 if config.s3_port < 65500 else DEFAULT_PORT
        own = ["--data", f"{data}-2", "--port", str(port), "--cluster-key-file", str(data / KEY_FILE)]
    else:
        where = f"on another machine, with its address as HOST and a copy of {data / KEY_FILE} as FILE"
        own = ["--data", "DIR", "--host", "HOST", "--cluster-key-file", "FILE"]
    if config.tls_cert:
        own += ["--tls-cert", "CERT", "--tls-key", "KEY"]
    elif config.tls:
        own += ["--tls", "auto"]
    elif config.insecure:
        own += ["--insecure"]
    if config.encryption_key_file:
        own += ["--encryption-key-file", str(config.encryption_key_file.absolute())]
    elif config.encryption_key_command:
        own += ["--encryption-key-command", "COMMAND"]
    return (
        f"  seed        {seed}\n"
        f"next, in another terminal, let the commands use this cluster:\n  {shlex.join(profile)}\n"
        f"add a peer {where}:\n  {shlex.join(['atoll', 'peer', '--join', seed, *own])}"
    )


def write_root_key(directory: DataDir, epoch: Epoch, key: bytes | None) -> None:
    """Write DIR/root.json, unless the root secret could not be opened."""
    if document := _root_file(epoch):
        directory.write_json(ROOT_FILE, sealed.sealed_document(document, key))


def follow_root_key(directory: DataDir, epoch: Epoch, key: bytes | None) -> None:
    """Keep DIR/root.json, if there is one, at the epoch's key. A failure is only logged."""
    try:
        stored, document = directory.read_json(ROOT_FILE), _root_file(epoch)
        if document and stored is not None and not sealed.is_form_of(stored, document, key):
            write_root_key(directory, epoch, key)
    except (OSError, StartupError) as error:
        log.warning("%s may not have the present root key: %s", directory.path / ROOT_FILE, error)


def _root_file(epoch: Epoch) -> dict[str, str] | None:
    """None if the root secret is still sealed."""
    if not epoch.root_access_key:  # commands that need no key, such as health checks, still read the file
        return {"access_key": ROOT_OFF, "secret_key": ROOT_OFF}
    if isinstance(epoch.root_secret_key, bytes):
        return None
    return {"access_key": epoch.root_access_key, "secret_key": epoch.root_secret_key}


def write_options(directory: DataDir, config: PeerConfig, me: str, key: bytes | None) -> None:
    """Write DIR/peer.json. It comes last, because it shows that the peer has entered a ring."""
    before = sealed.opened_if_possible(directory.read_json(PEER_FILE), [key] if key else [])
    own = advertise.own_address_entry(config, before)
    options = config.to_json() | {"id": me} | own | founding.entry(config.founding, before)
    if config.cluster_key_file is not None:
        options[KEY_FILE_ENTRY] = str(config.cluster_key_file.absolute())
    directory.write_json(PEER_FILE, sealed.sealed_document(options, key))
