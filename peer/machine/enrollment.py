"""Makes members of a machine's new disks, all in one epoch: they found a cluster (`founding`), or join one."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import logging
import os
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any

from peer.base.remedies import TWO_MACHINES
from peer.base.system import exists
from peer.errors import ProtocolError, StartupError
from peer.machine.admission import wait_for_admission, with_unique_names
from peer.machine.bootstrap import Bootstrap, Candidate, HostPort, cluster_at
from peer.machine.first_epoch import code_problem, first_epoch
from peer.machine.network_identity import FIRST_PEER_PORT, first_port
from peer.machine.new_disk import NewDisk
from peer.machine.roster import NOTE_FILE
from peer.machine.settings import MachineConfig
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Failed
from peer.replication.record import Record
from peer.rpc.hello import WIRE_LEVEL, Hello
from peer.rpc.listener import Listener
from peer.rpc.peers import Peers
from peer.runtime import masterkeys
from peer.runtime.cluster_file import known_cluster
from peer.runtime.realenv import LoopEnv
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import KEY_BYTES, KEY_FILE, ROOT_FILE, USE_FILE, read_cluster_keys
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.wishes import OFF

log = logging.getLogger("atoll.machine")

PORTS_ASKED = 16
WATCH_S = 1.0


async def enroll(
    machine: MachineConfig, new: Sequence[PeerConfig], held: Sequence[PeerConfig], may_bootstrap: bool,
    say: Callable[[str], None], doubt: str = "",
) -> None:  # fmt: skip
    """Found a cluster with the disks `new`, or have them admitted to one. Waits without a limit, and tells `say` for
    what. `held` are the machine's members, whose peers run. It may be repeated after a crash at any point.

    On return at least one of `new` holds a member, which `run_peer` starts. Others may be left for another call: those
    that were added after a founding was agreed, and all but one if the cluster runs version 0.8.0 or older. The
    process ends at once if a disk is mounted at a path meanwhile, or the operator answers the `doubt` (`admitted`).
    """
    for config in new:
        masterkeys.check(config)
    keys = cluster_keys(machine, new, held) or [os.urandom(KEY_BYTES)]
    env = LoopEnv(asyncio.get_running_loop())
    before = _identities(new)
    async with contextlib.AsyncExitStack() as stack:
        disks = [stack.enter_context(contextlib.closing(NewDisk(env, config))) for config in new]
        stack.push_async_callback(env.close)
        for disk in disks:
            disk.refuse_other(keys)
        await asyncio.gather(*(disk.keep_id() for disk in disks))
        masters = masterkeys.masters_of(new[0]).fingerprints
        accepted = next((disk.accepted for disk in disks if disk.accepted), None)
        epoch = next((disk.epoch for disk in disks if disk.epoch), None)
        if epoch is None and (machine.join or held):
            me = Candidate(
                members=tuple(disk.member for disk in disks), terms=_terms(new[0], machine.code, keys[-1], masters),
                accepted=accepted, code_problem=partial(code_problem, new[0], machine.code),
                entries=tuple(dict.fromkeys((*((one.advertised_host, one.peer_port) for one in held), *machine.join))),
                may_bootstrap=may_bootstrap and not held, store_accepted=partial(_accept, disks),
                first_epoch=lambda members: first_epoch(new[0], machine.code, with_unique_names(members)),
                port_count_at=partial(_ports_at, machine),
            )  # fmt: skip
            search = asyncio.ensure_future(_search(env, machine, me, keys, disks, held, say, doubt))
            while not search.done() and _identities(new) == before:
                await asyncio.wait([search], timeout=WATCH_S)
            if _identities(new) != before:
                os._exit(0)  # closing removes files by their paths, which may lead to a member's disk now
            epoch = search.result()
            others = {one.zone for one in epoch.members if all(one.id != own.id for own in me.members)}
            if len(others) == 1 and not held:
                log.warning("%s; add a third machine", TWO_MACHINES)
        elif epoch is None:
            epoch = _alone(disks, machine.code, may_bootstrap)
        await _install(disks, keys, epoch, encrypts=bool(masters))


def _identities(new: Sequence[PeerConfig]) -> list[tuple[int, int, bool]]:
    """Changes when another directory appears at a path, or the operator approves of one."""
    try:
        return [
            (at.st_dev, at.st_ino, exists(one.data / USE_FILE)) for one in new for at in [one.data.stat()]
        ]
    except OSError:
        return []


def cluster_keys(
    machine: MachineConfig, new: Sequence[PeerConfig], held: Sequence[PeerConfig]
) -> list[bytes]:
    """The keys of the members, or of `--cluster-key-file`, or in a new directory. Raises StartupError if there is none,
    unless the machine founds alone. Only reads."""
    file = new[0].cluster_key_file
    # Of all members, as one may have missed a replacement. The longest file has a new key in its right place.
    files = sorted((read_cluster_keys(one.data / KEY_FILE) for one in held), key=len, reverse=True)
    if keys := list(dict.fromkeys(chain(*files))):
        return keys
    for path in (file, *(one.data / KEY_FILE for one in new)):
        if path is not None and (keys := read_cluster_keys(path)):
            return keys
        if path is not None and path == file:
            raise StartupError(
                f"{file} does not exist; copy DIR/{KEY_FILE} of a running machine there. For a new cluster, make one"
                " with `openssl rand -hex 32`, and give it to all machines"
            )
    if machine.join or held:
        raise StartupError(
            f"--join needs the cluster's key: give --cluster-key-file FILE with a copy of DIR/{KEY_FILE} of a running"
            " machine. For a new cluster, make one with `openssl rand -hex 32`, and give it to all machines"
        )
    return []


def _terms(config: PeerConfig, code: str, key: bytes, masters: Sequence[bytes]) -> dict[str, str]:
    """The options that only a founding uses. These values are logged, so secrets are given by a keyed fingerprint."""

    def fingerprint(secret: bytes) -> str:
        return f"fingerprint {hmac.digest(key, secret, 'sha256')[:4].hex()}" if secret else "not given"

    return {
        "--replicas": str(config.replicas),
        "--code": code or OFF,
        "--partition-power": str(config.partition_power),
        "--chunk-size": str(config.chunk_bytes),
        "the root access key": config.root_access_key or "not given",
        "the root secret key": fingerprint(config.root_secret_key.encode()),
        "the master key": fingerprint(b"".join(masters[:1])),
    }


def _alone(disks: Sequence[NewDisk], code: str, may_bootstrap: bool) -> Epoch:
    """The first epoch of a machine without a list."""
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


async def _accept(disks: Sequence[NewDisk], epoch: Epoch) -> None:
    await asyncio.gather(*(disk.accept(epoch) for disk in disks))


async def _search(
    env: LoopEnv, machine: MachineConfig, me: Candidate, keys: Sequence[bytes], disks: Sequence[NewDisk],
    held: Sequence[PeerConfig], say: Callable[[str], None], doubt: str,
) -> Epoch:  # fmt: skip
    """An epoch that has some of the disks as members."""
    hello = Hello(known_cluster(held[0].data).cluster_id if held else "", "", 0, WIRE_LEVEL, 0)

    def answer(sender: str, message: list[Any], reply: Reply[Record]) -> None:
        try:
            record = messages.decode(message)
        except ProtocolError as error:
            return reply(Failed(error.code, str(error)))
        if isinstance(record, messages.Founding):
            return founding.on_message(record, reply)
        return reply(Failed("ServiceUnavailable", "this machine has not entered a cluster yet"))

    peers = Peers(lambda: hello, lambda: keys, answer, lambda _: None)
    listener = Listener(lambda: hello, lambda: keys, {"calls": peers})
    if (
        not (held or me.may_bootstrap)
        and machine.state is not None
        and exists(note := machine.state / NOTE_FILE)
    ):
        log.warning(
            "the directories are empty, but %s says that this machine has served a cluster, so it only joins; if its"
            " disks are not mounted, stop it and mount them. To found a new cluster, remove that file", note,
        )  # fmt: skip
    founding = Bootstrap(env, peers, me, say)
    arrivals = [Arrival(disk.member, disk.config.replace) for disk in disks]
    # `say` names each problem once; the listener would log it with every attempt of every machine.
    listener_log = logging.getLogger(Listener.__module__)
    level = listener_log.level
    listener_log.setLevel(logging.ERROR)
    try:
        if not held:
            await listener.start(disks[0].config.host, first_port(machine))
        return await wait_for_admission(
            env,
            founding,
            peers,
            arrivals,
            has_no_members=not held,
            has_unique_zone="zone" not in machine.given or "name" in machine.given,
            doubt=doubt,
            must_replace=machine.given.get("replace", ""),
        )
    finally:
        listener_log.setLevel(level)
        await listener.close()
        await peers.close()


async def newest_ring_at(entries: Sequence[HostPort], keys: Sequence[bytes]) -> Epoch | None:
    """The newest ring of the members that answer at these addresses, and have one of the keys."""
    peers = Peers(lambda: Hello("", "", 0, WIRE_LEVEL, 0), lambda: keys, lambda *_: None, lambda _: None)
    try:
        clusters = await asyncio.gather(*(cluster_at(peers, entry) for entry in entries))
    finally:
        await peers.close()
    rings = [cluster.epoch for cluster in clusters if cluster and cluster.epoch]
    return max(rings, key=lambda ring: ring.order, default=None)


def _ports_at(machine: MachineConfig, entry: HostPort) -> int:
    """Only after the default port are the following ones surely Atoll's. Otherwise the machine is taken to be like this
    one."""
    return max(len(machine.paths), PORTS_ASKED if entry[1] == FIRST_PEER_PORT else 0)


async def _install(disks: Sequence[NewDisk], keys: Sequence[bytes], epoch: Epoch, *, encrypts: bool) -> None:
    """Install the epoch on the disks that are its members."""
    members = [disk for disk in disks if epoch.member(disk.member.id) or disk.epoch is not None]
    founded = epoch.order == (0, 1)
    for disk in members:
        await disk.install(keys, disk.epoch or epoch, encrypts=encrypts and founded)
    log.info(
        "%s cluster %s with %s; the root key is in %s", "founded" if founded else "joined", epoch.cluster_id,
        ", ".join(str(disk.config.data) for disk in members), members[0].config.data / ROOT_FILE,
    )  # fmt: skip
