"""The life of one peer: it starts, enters the ring, confirms its identity, serves, drains and stops.

`peer.runtime.run` makes the peer and stops it. If the peer has to come back under a new id, `run` makes another one. A
peer does not vote before its identity is confirmed.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from atoll import __version__
from atoll.base.addresses import address_text
from atoll.errors import AtollError, Full, ReadOnly, StartupError, Unavailable
from peer.base.machine import Shared
from peer.health.status.local.about import activity, watched
from peer.health.status.local.vitals import FULL
from peer.health.status.members import TLS
from peer.health.status.placement import rezoning
from peer.health.status.timeline.journal import ERROR, INFO
from peer.identity.accounts.signin.first import create_first_operator
from peer.network.membership.service import Membership, Transport
from peer.objects.buckets import MAX_LISTED
from peer.replication import meta
from peer.replication.agreement.identity import Amnesia
from peer.replication.env import durable
from peer.replication.healing.departure import Removed
from peer.replication.ownrows import OwnRows
from peer.runtime import advertise, founding, join, rejoin, summary, tls_options
from peer.runtime.assembly import assemble, machine_config
from peer.runtime.chunk_trial import try_chunks
from peer.runtime.drain import close_ports, drain, drain_before_removal
from peer.runtime.duplicate import Search
from peer.runtime.housekeeping import do_housekeeping
from peer.runtime.identity_files import next_steps, write_files, write_root_key
from peer.runtime.resignation import Resignation
from peer.runtime.segment_check import in_thread, open_segments
from peer.runtime.settings import PEER_FILE, PeerConfig, is_initialised
from peer.runtime.twin import Twin
from peer.runtime.watermark_keeper import WatermarkKeeper
from peer.services.clusterkey.held import NOTE
from peer.services.clusterkey.sealed import opened_if_possible
from peer.storage import leftovers
from peer.storage.datadir import CLUSTER_FILE, ROOT_FILE, DataDir
from peer.storage.durable import end_if_unreadable
from ring.epoch import Epoch

log = logging.getLogger("atoll.peer")


SAFE_EVERY_S = 1.0
LAST_WRITE_S = 15.0
"""Long enough for a disk to spin up."""


def _keys_of(epoch: Epoch) -> tuple[str | bytes, bytes]:
    return epoch.root_secret_key, epoch.key_record


class Peer:
    """One peer, from its open directory to its end. Call `stop` once, even if `start` has failed.

    It is the `Host` of its core, which calls the steps from `open` to `confirmed` in their order.
    """

    def __init__(
        self,
        config: PeerConfig,
        directory: DataDir,
        loop: asyncio.AbstractEventLoop,
        shared: Shared | None = None,
    ) -> None:
        """Open the database and build the peer's parts (`assemble`). Raises Corrupt, Forgot, Full or StartupError if
        the directory or an option cannot be used; then nothing is left open."""
        self.fatal: AtollError | None = None
        """Why this peer has to end, if it was not asked to stop."""
        self.ended = asyncio.Event()
        """Set when `fatal` is set."""
        self.on_confirmed: list[Callable[[], None]] = []
        self._config = config
        self._directory = directory
        self._loop = loop
        self._shared = shared
        self._has_marked_lost = False
        self._ran = False
        self._built = False  # until then the constructor itself reports a damaged database
        self._parts = assemble(config, directory, loop, shared, end=self._end, damaged=self._damaged)
        self._built = True
        self._state = self._parts.state
        self._replica = self._parts.core.replica
        self._twin = None if shared is None else Twin(self._parts, directory, shared)
        self._resignation = Resignation(self._parts, shared, self._twin)
        self._watermark = WatermarkKeeper(self._parts, directory, config.erase_after_s)
        self._bucket_keys = self._parts.layer.objects.keys
        self.me = self._parts.me
        self._parts.cluster_keys.on_change.append(self._use_keys)
        self._parts.core.on_workers.append(self._start_workers)

    def waits_for(self) -> list[str]:
        """A list with the first thing that this peer waits for before it can serve, in words; empty if it serves."""
        waits = self._parts.status.cluster.inactive_reasons()
        return [self._twin.advice] if waits and self._twin is not None and self._twin.advice else waits

    # --- start

    async def start(self) -> None:
        """Enter the ring, write DIR/peer.json and start to serve. The peer's identity is then confirmed in the
        background. At its first start, a founder also prints the root key and, if it has master keys, turns on
        encryption for new buckets.

        Raises StartupError, Refused, Unavailable, Invalid, Full, Corrupt or Amnesia if the peer cannot start, and
        LeftOut or Removed if it is no member any more.
        """
        config, parts = self._config, self._parts
        await parts.core.start(self)
        self._run_tasks()
        parts.status.reporter.process("started", f"{self._name} has started, version {__version__}")
        log.info(
            "peer %s (id %s) of cluster %s answers on %s",
            self._name, self.me, self._replica.epoch.cluster_id, address_text(config.advertised_host, config.api_port),
        )  # fmt: skip

    async def open(self, before: Epoch | None) -> bool:
        config, parts = self._config, self._parts
        await in_thread(partial(summary.resume_journal, parts, self._directory.rows_path))
        here = config.advertised_host, config.peer_port
        was_at = parts.connections.book.be_at(here)
        if before is not None:
            await self._refuse_copy(before, here, was_at)
        adopting, self._has_marked_lost = await open_segments(
            parts, self._directory.segments_path, self._directory.rows_path
        )
        await try_chunks(self._directory.segments_path)
        await parts.peer_port.listener.start(config.host, config.peer_port)
        return adopting

    async def enter_ring(self) -> None:
        """Make the member id durable, and found or join a ring. Raises StartupError if neither `--found` nor `--join` is
        given, and otherwise as `join.enter`."""
        config, parts = self._config, self._parts
        if not (config.found or config.join):
            raise StartupError(
                f"{config.data} has not joined a cluster yet; start it with --join HOST:PEERPORT"
            )
        write = meta.write(rejoin.MEMBER_KEY, self.me.encode())
        await durable(parts.env, partial(parts.disk.rows.commit, [write]))
        member = join.member_of(config, self.me, self._directory.total_bytes)
        await join.enter(config, member, self._replica, parts.connections.peers)

    def check_ring(self, newest: Epoch) -> None:
        stored = opened_if_possible(self._directory.read_json(PEER_FILE), self._parts.cluster_keys.accepted())
        for warning in founding.check(self._config.founding, stored, self._replica.open_root(newest)):
            log.warning("%s", warning)

    async def prepare(self, before: Epoch | None, newest: Epoch) -> None:
        config, parts = self._config, self._parts
        is_founding = config.found and not is_initialised(config.data)  # until the identity files are written
        await self._watermark.begin()
        if before is not None and _keys_of(newest) != _keys_of(self._replica.epoch):
            with suppress(Full, ReadOnly):  # a full disk still serves reads
                await self._replica.epochs.install(newest)  # before the ports open to the former key (ROOT-1)
        if not self._has_marked_lost:
            await parts.segments.census.keep_newest()
        if is_founding and self._bucket_keys.masters.fingerprints:
            await self._replica.identity.confirm(lambda: self._replica.epoch)
            await self._bucket_keys.set_policy(True)
        await self._check_keys(before)
        self._write_identity_files(is_founding)
        self._bucket_keys.check_own_copy(OwnRows(self._replica, parts.disk.rows))

    async def _check_keys(self, before: Epoch | None) -> None:
        """Raise StartupError if `--join` points to another cluster, or if this peer lacks the cluster key in use."""
        config, parts = self._config, self._parts
        if before is not None:
            may_lag = parts.connections.book.latest() if before.key_record else []
            await join.check_seeds(config, before.cluster_id, parts.connections.peers, may_lag)
        if error := parts.cluster_keys.missing():
            raise error

    def _write_identity_files(self, is_founding: bool) -> None:
        """A founder also prints how to go on."""
        config, parts = self._config, self._parts
        opened, key = self._replica.open_root(self._replica.epoch), parts.cluster_keys.sealing_key
        write_files(self._directory, config, self.me, opened, key)
        if is_founding and parts.ports.shared_api is None:  # `atoll serve` gives its own advice
            print(next_steps(config, opened.cluster_id), flush=True)
        if parts.ports.shared_api is not None and self._directory.read_json(ROOT_FILE) is None:
            write_root_key(self._directory, opened, key)  # every disk of `atoll serve` has it

    async def serve(self) -> None:
        config, parts = self._config, self._parts
        self._secure()
        await self._start_gossip()
        await parts.ports.api.start(
            config.host, config.api_port, self._state.certificates, parts.ports.shared_api
        )
        await parts.ports.s3.start(
            config.host, config.s3_port, self._state.certificates, parts.ports.shared_s3
        )

    def confirmed(self) -> None:
        self._parts.env.spawn_loop(self._watermark.watch, "watermark")
        for listener in (*self._parts.changes.on_readiness, *self.on_confirmed):
            self._loop.call_soon(listener)  # an error here would repeat the confirmation

    async def _refuse_copy(self, ring: Epoch, here: tuple[str, int], was_at: tuple[str, int] | None) -> None:
        """Raise StartupError if another process runs as this member, or may still do so (`Search.refuse`). `here` is
        this peer's address, `was_at` that of its last start; None if that is not known."""
        parts = self._parts
        joined = next(((one.host, one.peer_port) for one in ring.everybody if one.id == self.me), here)
        search = Search(self.me, ring.cluster_id, parts.connections.peers, parts.peer_port.exchange)
        await search.refuse(here, was_at or joined, parts.connections.book.latest())

    def _secure(self) -> None:
        """If the options ask for TLS, load or issue the certificate, start the task that reloads it, and set the TLS
        flag for gossip. Raises StartupError if the certificate is unusable."""
        parts = self._parts
        found = self._with_tls_options(tls_options.certificates)
        if found is not None:
            self._state.certificates = found
            parts.disk.vitals.flag([(TLS, True)])
            parts.env.spawn_loop(found.watch, "certificates")

    def _with_tls_options[T](self, make: Callable[..., T]) -> T:
        parts, keys = self._parts, self._parts.cluster_keys
        return make(
            machine_config(self._config, self._shared), [keys.in_use, *keys.new], self._replica.epoch.cluster_id,
            self._directory.path, self._shared is not None, lambda: parts.env.wall_us() / 1e6,
        )  # fmt: skip

    def _use_keys(self) -> None:
        """Pass changed cluster keys to the connections, gossip and the authority of `--tls auto`."""
        parts, keys, state = self._parts, self._parts.cluster_keys, self._state
        parts.connections.peers.retire_links(keys.former)
        parts.connections.peers.part_with_outdated()
        parts.peer_port.bulk_server.keep_only(keys.accepted())
        if state.membership is not None:
            state.membership.use_keys(keys.accepted())
        if state.certificates is not None and state.certificates.authority is not None:
            state.certificates.take_from(self._with_tls_options(tls_options.issued))

    async def _start_gossip(self) -> None:
        """Start gossip with this peer's record, and contact the seeds in the background. Raises StartupError if the UDP
        port cannot be bound."""
        config, parts = self._config, self._parts
        epoch, boot = self._replica.epoch, self._replica.identity.boot
        record = join.record_of(config, self.me, self._name, boot, epoch.order, parts.disk.vitals.flags)
        transport = Transport(
            epoch.cluster_id, parts.cluster_keys.accepted(), config.host, parts.peer_port.exchange
        )
        membership = self._state.membership = Membership(
            record, transport, on_change=parts.changes.member,
            rng=parts.env.rng, on_superseded=self._superseded, book=parts.connections.book,
        )  # fmt: skip
        await membership.start()
        parts.env.spawn(membership.join(parts.connections.book.seeds), "gossip join")
        parts.env.spawn_loop(
            partial(membership.watch_links, self._zones, parts.connections.stats.failures), "links"
        )

    def _zones(self) -> dict[str, str]:
        return {member.id: member.zone for member in self._replica.epoch.everybody}

    def _run_tasks(self) -> None:
        """Start the peer's background tasks."""
        parts, directory = self._parts, self._directory
        self._ran = True
        spawn_loop, pools = parts.env.spawn_loop, parts.status.sources.pools
        spawn_loop(partial(join.watch_key, self._config, self._replica, self._end), "cluster key")
        spawn_loop(partial(parts.segments.census.run, self._replica.throttle), "census")
        spawn_loop(
            partial(do_housekeeping, directory, parts.disk.rows, parts.disk.files, pools, self._full),
            "housekeeping",
        )
        spawn_loop(parts.disk.vitals.watch, "vitals")
        spawn_loop(
            partial(
                rejoin.keep_ring, directory, self.me, lambda: self._replica.epoch, parts.connections.book
            ),
            "ring notes",
        )
        own_state = partial(watched, parts.status.sources), partial(activity, parts.status.sources)
        spawn_loop(partial(parts.status.reporter.watch, parts.env, *own_state), "journal")
        spawn_loop(parts.status.health_journal.watch, "health journal")
        spawn_loop(parts.status.history.watch, "history")
        spawn_loop(parts.status.sampler.watch, "growth")
        if parts.status.alerts.receivers:
            spawn_loop(parts.status.alerts.watch, "alerts")
        if parts.status.sources.board is None:
            spawn_loop(self._watch_address, "own address")
        objects = parts.layer.objects
        spawn_loop(partial(objects.keys.watch, partial(objects.buckets.page, "", MAX_LISTED)), "master keys")
        spawn_loop(self._resignation.watch, "resignation")
        spawn_loop(partial(drain_before_removal, parts, self._config.drain_s), "drain before removal")
        if self._twin is not None:
            spawn_loop(self._twin.watch, "twin")
        if (board := parts.status.sources.board) is not None:
            spawn_loop(
                lambda: rezoning.watch(self._replica, parts.status.cluster, board, self._config.zone), "zone"
            )

    async def _note_key(self) -> None:
        """Remember the key with which a majority has admitted this peer, so that a line that is added to its file in the
        wrong place, or in place of it, is not taken for the key in use."""
        parts = self._parts
        if not self._replica.epoch.key_record and meta.load(parts.disk.rows, NOTE) is None:
            write = meta.write(NOTE, parts.cluster_keys.sealer.fingerprint)
            with suppress(AtollError):  # the next start tries again
                await durable(parts.env, partial(parts.disk.rows.commit, [write]))

    def _start_workers(self) -> None:
        """Start the background work that needs a vote, including the creation of `first_user`."""
        parts, env = self._parts, self._parts.env
        env.spawn(self._note_key(), "note of the cluster key")
        folders = self._directory.rows_path.parent, self._directory.segments_path
        env.spawn_loop(partial(leftovers.remove_later, folders, self._config.erase_after_s / 2), "leftovers")
        if parts.disk.files.may_be_coarse:
            parts.core.healing.workers.add(parts.segments.compaction)
        env.spawn_loop(parts.rotation.watch, "old seals")
        if self._bucket_keys.founding:
            env.spawn_loop(self._turn_on_encryption, "encryption")
        if name := self._config.first_user:
            first = partial(
                create_first_operator, env, parts.layer.accounts.users, name, self._config.first_user_password
            )
            env.spawn_loop(first, "first user")

    async def _turn_on_encryption(self) -> None:
        """Complete a founding by machines with master keys. Any of their peers may do it; each tries until it is done."""
        parts = self._parts
        while self._bucket_keys.founding:
            try:
                if await self._bucket_keys.policy() is None:
                    await self._bucket_keys.set_up()
                await durable(parts.env, partial(parts.disk.rows.commit, [meta.remove(join.FOUNDER_KEY)]))
                self._bucket_keys.founding = False
            except AtollError as error:
                log.info("encryption for new buckets is not turned on yet, trying again: %s", error)
                await asyncio.sleep(SAFE_EVERY_S)

    async def _watch_address(self) -> None:
        """When another address has to be advertised (`advertise`), end this peer, so that it starts again with that
        address."""
        try:
            await advertise.watch(self._config, self._parts.connections.book.places)
        except advertise.Moved as error:
            self._end(error)

    def _full(self, full: bool) -> None:
        """Set or clear this peer's FULL flag."""
        self._parts.disk.vitals.flag([(FULL, full)])

    @property
    def _name(self) -> str:
        """The peer's name for people: that in the options, or else that in the ring, or else the first 8 digits of its
        id."""
        known = self._replica.epoch.member(self.me)
        return self._config.name or (known.name if known is not None else self.me[:8])

    # --- the end

    def _superseded(self) -> None:
        """Called when gossip reports a later start of this member: ask the other members about it, in the background.
        If they accepted that start, this older process ends (Amnesia, `_end`). If they refused it as an old copy of the
        directory, this process continues."""
        log.warning(
            "another process was started as this peer (member id %s) after this one; asking the other peers",
            self.me,
        )
        members = [member.id for member in self._replica.epoch.members]
        self._parts.env.spawn(self._replica.identity.report_to(members), "superseded")

    def _end(self, error: AtollError) -> None:
        """Log `error`, store it in `fatal` and set `ended`, on which `run` stops the peer. If a later process runs as
        this member, Amnesia is replaced by a StartupError, so that this process does not come back under a new id."""
        membership = self._state.membership
        if isinstance(error, Amnesia) and membership is not None and membership.superseded:
            error = StartupError(
                f"another process runs as this peer (member id {self.me}) and was started later, so this one stops: one of"
                f" them has a copy of {self._directory.path}. Find out which, keep the one that runs, and never start"
                f" copies ({error})"
            )
        is_requested = type(error) is Removed  # its subclasses are removals against this peer's will
        log.log(logging.INFO if is_requested else logging.ERROR, "%s", error)
        self._parts.status.reporter.process("fatal", str(error), INFO if is_requested else ERROR)
        self.fatal = error
        self.ended.set()

    def _damaged(self, reason: str) -> None:
        """The database is damaged, so this peer does not know any more what it promised and accepted. Schedule
        `_forget` on the loop. Called in any thread. If the disk itself fails, the process ends instead."""
        end_if_unreadable(self._directory.path / CLUSTER_FILE)  # SQLite reports EIO of a read as damage
        self._loop.call_soon_threadsafe(self._forget, reason)

    def _forget(self, reason: str) -> None:
        """Handle a damaged database: end the peer with Forgot, so that it comes back under a new id. Do so at once if
        the database can no longer commit. Otherwise record the damage for the status, and start `_leave_when_safe`,
        once. Does nothing if the constructor has failed."""
        if not self._built or isinstance(self.fatal, rejoin.Forgot):
            return
        if self._parts.disk.rows.dead:
            self._end(rejoin.Forgot(reason))
        elif not self._state.damage:
            self._state.damage = reason
            self._parts.env.spawn_loop(partial(self._leave_when_safe, reason), "damaged database")

    async def _leave_when_safe(self, reason: str) -> None:
        """Wait, without a time limit, until every partition keeps its majority and k holders without this peer,
        then end it with Forgot. Meanwhile the peer serves what its damaged database can still read."""
        log.error("%s; this peer comes back under a new id once the others can do without it", reason)
        while True:
            if (
                self._twin is not None and self._twin.stands_in()
            ) or await self._parts.status.cluster.can_spare_me():
                return self._end(rejoin.Forgot(reason))
            await asyncio.sleep(SAFE_EVERY_S)

    async def stop(self) -> None:
        """Give requests in flight up to `drain_s`, announce the stop in gossip unless a later process runs as this
        member, then close all parts. The data directory stays open. No acknowledged write is lost if a part of this is
        skipped."""
        parts, membership = self._parts, self._state.membership
        parts.status.reporter.process("stopping", "the process stops")
        parts.status.cluster.polls.is_stopping = True
        if self._ran and self.fatal is None:
            await drain(parts, self._shared, self._config.drain_s)
        else:
            await close_ports(parts)
        if self._replica.identity.confirmed and self.fatal is None:
            await self._replica.identity.report_stop(
                list(filter(self._replica.may_be_alive, self._replica.epoch.voters()))
            )
        if membership is not None:
            await membership.stop(leave=not membership.superseded)
        await parts.peer_port.listener.close()
        with suppress(TimeoutError):
            await asyncio.wait_for(parts.core.timekeeper.stop(), LAST_WRITE_S)
        await parts.env.close()
        for part in (
            parts.layer.backups,
            parts.connections.peers,
            parts.peer_port.exchange,
            parts.connections.bulk,
            parts.peer_port.bulk_server,
        ):
            await part.close()
        flushed = asyncio.Event()
        parts.core.store.flush(flushed.set)
        with suppress(TimeoutError):
            await asyncio.wait_for(flushed.wait(), LAST_WRITE_S)
        await asyncio.to_thread(parts.disk.threads.close)
        await asyncio.to_thread(parts.disk.files.close)
        if self._replica.identity.confirmed:
            parts.layer.accounts.key_use.stop()  # the commit below stores all notes (NOTE-1)
            # Shrinking changes pages without a new commit number. Every earlier copy of the log must lack the last one.
            with suppress(Unavailable):
                parts.disk.rows.commit([], lambda _: None)
        parts.disk.rows.close()
        if self._replica.identity.confirmed:
            await self._watermark.write()
        if self.fatal is None or isinstance(self.fatal, advertise.Moved):  # also after a failed start
            await asyncio.to_thread(summary.write_journal, parts, self._directory.rows_path)
        if self._ran and self.fatal is None:
            await asyncio.to_thread(summary.write, parts, self._directory.rows_path)
