"""Makes a machine's new disks members of a cluster. They create a new cluster, or join an existing one.

This runs in a child of the supervisor, before each disk gets its peer process. It obtains an epoch that has the disks as
members, and stores it and the cluster key on each. `bootstrap` and `admission` hold the protocols; this module connects them
to real sockets and directories.
"""

import asyncio
import contextlib
import hmac
import logging
import os
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import chain
from typing import Any

from atoll.errors import ProtocolError, StartupError
from peer.base.remedies import TWO_MACHINES
from peer.base.system import exists
from peer.network.rpc.hello import Hello
from peer.network.rpc.listener import Listener
from peer.network.rpc.listener import log as listener_log
from peer.network.rpc.peers import Peers
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Failed
from peer.replication.record import Record
from peer.runtime import masterkeys
from peer.runtime.cluster_file import known_cluster
from peer.runtime.local_keys import keys_of
from peer.runtime.machine.admission import wait_for_admission, with_unique_names
from peer.runtime.machine.bootstrap import Bootstrap, Candidate, HostPort, cluster_at
from peer.runtime.machine.first_epoch import code_problem, first_epoch
from peer.runtime.machine.network_identity import FIRST_PEER_PORT, first_port
from peer.runtime.machine.new_disk import NewDisk
from peer.runtime.machine.roster import NOTE_FILE
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.realenv import LoopEnv
from peer.runtime.settings import PeerConfig
from peer.services.clusterkey.sealed import Keyring, recipients_in, recipients_of, with_sealed_root
from peer.storage.datadir import KEY_BYTES, KEY_FILE, ROOT_FILE, USE_FILE, read_cluster_keys
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.levels import WIRE_LEVEL
from ring.wishes import OFF

log = logging.getLogger("atoll.machine")

PORTS_TO_PROBE = 16
POLL_INTERVAL_S = 1.0


async def enroll(
    machine: MachineConfig,
    new: Sequence[PeerConfig],
    members: Sequence[PeerConfig],
    may_bootstrap: bool,
    report: Callable[[str], None],
    mount_warning: str = "",
) -> None:
    """Create a cluster with the `new` disks, or have them admitted to one. It is safe to repeat this after any crash.

    There is no deadline; `report` receives what the call is waiting for.

    A new disk may replace a dead member of this machine. With a `mount_warning`, it replaces nobody until the operator
    creates DIR/use-this-disk. Whenever that file appears, or a disk is mounted at a path, the process exits, and the
    supervisor plans again.

    On return at least one of `new` is a member. The supervisor calls again for the rest. These are disks that were added
    after the first epoch was agreed.
    """
    for config in new:
        masterkeys.check(config)
    keys = cluster_keys(machine, new, members) or [os.urandom(KEY_BYTES)]
    env = LoopEnv(asyncio.get_running_loop())
    states_at_start = _directory_states(new)
    async with contextlib.AsyncExitStack() as stack:
        disks = [stack.enter_context(contextlib.closing(NewDisk(env, config))) for config in new]
        stack.push_async_callback(env.close)
        for disk in disks:
            disk.check_cluster_key(keys)
        await asyncio.gather(*(disk.store_id() for disk in disks))
        masters = masterkeys.masters_of(new[0])
        master_fingerprints = masters.fingerprints
        epoch = next((disk.epoch for disk in disks if disk.epoch), None)  # from an interrupted call
        if epoch is None and (machine.join or members):
            oldest_key = keys[-1]
            terms = _bootstrap_terms(new[0], machine.code, oldest_key, master_fingerprints)
            candidate = _make_candidate(machine, disks, members, keys, terms, may_bootstrap)
            joining = asyncio.ensure_future(
                _join_or_bootstrap(env, machine, candidate, keys, disks, members, report, mount_warning)
            )
            while not joining.done() and _directory_states(new) == states_at_start:
                await asyncio.wait([joining], timeout=POLL_INTERVAL_S)
            if _directory_states(new) != states_at_start:
                # Skip all cleanup. It removes files by their paths, which may lead to a member's disk now.
                os._exit(0)
            epoch = joining.result()
            if not members:
                _warn_if_two_machines(epoch, disks)
        elif epoch is None:
            epoch = with_sealed_root(_bootstrap_alone(disks, machine.code, may_bootstrap), keys)
        recipients = recipients_of(masters.keys)
        for member in members:  # the master key may not be at hand now
            recipients |= recipients_in(read_cluster_keys(member.data / KEY_FILE))
        await _install(disks, keys, epoch, recipients, encrypts=bool(master_fingerprints))


def _make_candidate(
    machine: MachineConfig,
    disks: Sequence[NewDisk],
    members: Sequence[PeerConfig],
    keys: Sequence[bytes],
    terms: dict[str, str],
    may_bootstrap: bool,
) -> Candidate:
    config = disks[0].config
    own_peers = [(peer.advertised_host, peer.peer_port) for peer in members]
    return Candidate(
        members=tuple(disk.member for disk in disks),
        terms=terms,
        accepted=next((disk.accepted for disk in disks if disk.accepted), None),
        code_problem=partial(code_problem, config, machine.code),
        entries=tuple(dict.fromkeys((*own_peers, *machine.join))),
        may_bootstrap=may_bootstrap and not members,
        store_accepted=partial(_store_accepted, disks),
        first_epoch=lambda founders: with_sealed_root(
            first_epoch(config, machine.code, with_unique_names(founders)), keys
        ),
        port_count_at=partial(_port_count_at, machine),
    )


def _warn_if_two_machines(epoch: Epoch, disks: Sequence[NewDisk]) -> None:
    own_ids = {disk.member.id for disk in disks}
    other_zones = {member.zone for member in epoch.members if member.id not in own_ids}
    if len(other_zones) == 1:
        log.warning("%s; add a third machine", TWO_MACHINES)


def _directory_states(new: Sequence[PeerConfig]) -> list[tuple[int, int, bool]]:
    """The result changes when another directory appears at a path, or the operator creates DIR/use-this-disk."""
    try:
        return [
            (stat.st_dev, stat.st_ino, exists(config.data / USE_FILE))
            for config in new
            for stat in [config.data.stat()]
        ]
    except OSError:
        return []


def cluster_keys(
    machine: MachineConfig, new: Sequence[PeerConfig], members: Sequence[PeerConfig]
) -> list[bytes]:
    """Read the cluster keys from the members, or else from `--cluster-key-file`, or else from a new directory.

    If there are none, return [] for a machine that creates a cluster alone, and raise StartupError for any other.
    """
    given_file = new[0].cluster_key_file
    keyring = Keyring(partial(masterkeys.read, new[0]))
    key_lists = [keys_of(config.data, machine.given) for config in members]
    # Keys are listed newest first. A member that has missed a key rotation lacks the newest, so start with the longest list.
    key_lists.sort(key=len, reverse=True)
    if keys := list(dict.fromkeys(chain(*key_lists))):
        return keys
    for path in (given_file, *(config.data / KEY_FILE for config in new)):
        if path is not None and (keys := keyring.read(path)):
            return keys
        if path is not None and path == given_file:
            raise StartupError(
                f"{given_file} does not exist; copy DIR/{KEY_FILE} of a running machine there. For a new cluster, make one"
                " with `openssl rand -hex 32`, and give it to all machines"
            )
    if machine.join or members:
        raise StartupError(
            f"--join needs the cluster's key: give --cluster-key-file FILE with a copy of DIR/{KEY_FILE} of a running"
            " machine. For a new cluster, make one with `openssl rand -hex 32`, and give it to all machines"
        )
    return []


def _bootstrap_terms(
    config: PeerConfig, code: str, key: bytes, master_fingerprints: Sequence[bytes]
) -> dict[str, str]:
    """The options in which machines must agree to create a cluster. They are logged, so secrets appear as keyed hashes."""

    def fingerprint(secret: bytes) -> str:
        return f"fingerprint {hmac.digest(key, secret, 'sha256')[:4].hex()}" if secret else "not given"

    return {
        "--replicas": str(config.replicas),
        "--code": code or OFF,
        "--partition-power": str(config.partition_power),
        "--chunk-size": str(config.chunk_bytes),
        "the root access key": config.root_access_key or "not given",
        "the root secret key": fingerprint(config.root_secret_key.encode()),
        "the master key": fingerprint(b"".join(master_fingerprints[:1])),
    }


def _bootstrap_alone(disks: Sequence[NewDisk], code: str, may_bootstrap: bool) -> Epoch:
    """Make the first epoch for a machine that was started without `--join`."""
    for disk in disks:
        if disk.accepted is not None:
            raise StartupError(
                f"{disk.config.data} has agreed to found cluster {disk.accepted.cluster_id} with other machines; give"
                " the same --join as then, or empty the directory"
            )
    if not may_bootstrap:
        raise StartupError(
            "this machine has been a member of a cluster, so it founds no other; mount its disks, or name the other"
            " machines with --join"
        )
    return first_epoch(disks[0].config, code, [disk.member for disk in disks])


async def _store_accepted(disks: Sequence[NewDisk], epoch: Epoch) -> None:
    await asyncio.gather(*(disk.store_accepted(epoch) for disk in disks))


async def _join_or_bootstrap(
    env: LoopEnv,
    machine: MachineConfig,
    candidate: Candidate,
    keys: Sequence[bytes],
    disks: Sequence[NewDisk],
    members: Sequence[PeerConfig],
    report: Callable[[str], None],
    mount_warning: str,
) -> Epoch:
    """Talk to the other machines until an epoch has some of the disks as members."""
    hello = _non_member_hello(known_cluster(members[0].data).cluster_id if members else "")

    def answer(sender: str, message: list[Any], reply: Reply[Record]) -> None:
        """Handle a call from another machine. `bootstrap` is created below, before the listener starts."""
        try:
            record = messages.decode(message)
        except ProtocolError as error:
            return reply(Failed(error.code, str(error)))
        if isinstance(record, messages.Founding):
            return bootstrap.on_message(record, reply)
        return reply(Failed("ServiceUnavailable", "this machine has not entered a cluster yet"))

    peers = Peers(hello=lambda: hello, keys=lambda: keys, handle=answer, address_of=lambda _: None)
    listener = Listener(lambda: hello, lambda: keys, {"calls": peers})
    state_file = machine.state / NOTE_FILE if machine.state else None
    if not (members or candidate.may_bootstrap) and state_file and exists(state_file):
        log.warning(
            "the directories are empty, but %s says that this machine has served a cluster, so it only joins; if its"
            " disks are not mounted, stop it and mount them. To found a new cluster, remove that file",
            state_file,
        )
    bootstrap = Bootstrap(env, peers, candidate, report)
    arrivals = [Arrival(disk.member, disk.config.replace) for disk in disks]
    # `report` names each problem once. The listener would log it at every attempt of every machine.
    previous_level = listener_log.level
    listener_log.setLevel(logging.ERROR)
    try:
        if not members:  # otherwise their peers answer the other machines
            await listener.start(disks[0].config.host, first_port(machine))
        return await wait_for_admission(
            env,
            bootstrap,
            peers,
            arrivals,
            has_no_members=not members,
            # Several machines may be given the same `--zone`. Their peers then have the same names, unless `--name` differs.
            has_unique_zone="zone" not in machine.given or "name" in machine.given,
            mount_warning=mount_warning,
            must_replace=machine.given.get("replace", ""),
        )
    finally:
        listener_log.setLevel(previous_level)
        await listener.close()
        await peers.close()


def _non_member_hello(cluster_id: str) -> Hello:
    return Hello(cluster_id, member_id="", boot=0, wire_level=WIRE_LEVEL, partition_power=0)


async def newest_ring_at(addresses: Sequence[HostPort], keys: Sequence[bytes]) -> Epoch | None:
    """Return the newest ring among the members that answer at these addresses and accept one of the keys."""
    hello = _non_member_hello(cluster_id="")
    peers = Peers(hello=lambda: hello, keys=lambda: keys, handle=lambda *_: None, address_of=lambda _: None)
    try:
        clusters = await asyncio.gather(*(cluster_at(peers, address) for address in addresses))
    finally:
        await peers.close()
    rings = [cluster.epoch for cluster in clusters if cluster and cluster.epoch]
    return max(rings, key=lambda ring: ring.order, default=None)


def _port_count_at(machine: MachineConfig, entry: HostPort) -> int:
    """How many consecutive ports to probe at another machine.

    Each disk has one port. Only those after the default port are surely Atoll's, so that more of them can be probed.
    Otherwise, assume that the other machine has as many disks as this one.
    """
    return max(len(machine.paths), PORTS_TO_PROBE if entry[1] == FIRST_PEER_PORT else 0)


async def _install(
    disks: Sequence[NewDisk],
    keys: Sequence[bytes],
    epoch: Epoch,
    recipients: Collection[bytes],
    *,
    encrypts: bool,
) -> None:
    """Store the epoch on those disks that are its members.

    `encrypts` says that the machine has a master key. If it creates the cluster, new buckets will then be encrypted.
    """
    admitted = [disk for disk in disks if epoch.member(disk.member.id) or disk.epoch is not None]
    is_first_epoch = epoch.order == (0, 1)  # (generation, number)
    for disk in admitted:
        await disk.install(keys, disk.epoch or epoch, recipients, encrypts=encrypts and is_first_epoch)
    log.info(
        "%s cluster %s with %s; the root key is in %s",
        "founded" if is_first_epoch else "joined",
        epoch.cluster_id,
        ", ".join(str(disk.config.data) for disk in admitted),
        admitted[0].config.data / ROOT_FILE,
    )
