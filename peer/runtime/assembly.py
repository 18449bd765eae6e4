"""Builds all parts of one peer, in the order of the layers, and connects them. `peer.runtime.peer` starts them."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from atoll import __version__
from atoll.errors import AtollError, Unavailable
from peer.base import erasure, logs, system
from peer.base.buffers import BufferPool
from peer.base.jobs.workers import Worker
from peer.base.machine import API, S3, Fitness, Shared
from peer.base.memory import Budget, memory_bytes
from peer.base.stop_notice import StopNotice
from peer.gateway.api.context import OPERATIONS, ApiContext
from peer.gateway.api.data.moves import log_file
from peer.gateway.api.operators.encryption import encrypt_bucket
from peer.gateway.api.operators.health import minio_status
from peer.gateway.api.server import ApiServer
from peer.gateway.console.lab import Lab
from peer.gateway.console.previews.service import Previews
from peer.gateway.dav.locktable import LockTable
from peer.gateway.http.accounting import AllPorts, Requests
from peer.gateway.http.proxies import Proxies
from peer.gateway.http.sharing import Seat, SharedPort
from peer.gateway.metrics.page import Metrics
from peer.gateway.s3.context import S3Context
from peer.gateway.s3.routes import KINDS as S3_OPERATIONS
from peer.gateway.s3.server import S3Server
from peer.health.alerts.service import Alerts
from peer.health.status.cluster import ClusterView
from peer.health.status.endpoints import Endpoints
from peer.health.status.local.about import about, counters
from peer.health.status.local.damage_log import DamageLog
from peer.health.status.local.sources import Running, Sources
from peer.health.status.local.vitals import SLOW, Vitals
from peer.health.status.placement.lookup import Lookup
from peer.health.status.placement.ringadmin import RingAdmin
from peer.health.status.timeline.events import Events
from peer.health.status.timeline.growth import Sampler
from peer.health.status.timeline.health_journal import HealthJournal
from peer.health.status.timeline.history import History
from peer.health.status.timeline.journal import WARNING, ClusterJournal, Journal
from peer.health.status.timeline.reporter import Reporter
from peer.health.status.workers import WorkersView
from peer.identity.access.notice import Widened
from peer.identity.access.share_ids import ShareIds
from peer.identity.access.shared_folders import SharedFolders
from peer.identity.accounts.quotas.usage import lacks_of
from peer.identity.accounts.service import AccountOptions, Accounts
from peer.identity.accounts.signin.passwords import Argon2
from peer.identity.accounts.sweep import Sweep, rules
from peer.network.outgoing.webhook import Webhooks
from peer.network.rpc.bulkclient import BulkClient
from peer.network.rpc.bulkserver import BulkServer
from peer.network.rpc.exchange import Exchange
from peer.network.rpc.listener import Listener, Service
from peer.network.rpc.peers import Peers
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.stats import Stats
from peer.objects.buckets import MAX_LISTED
from peer.objects.damage_search import DamageSearch
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.references import NAMING
from peer.objects.store import Objects
from peer.replication import messages, meta
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.ranges import on_read_range
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Reply, answer_later
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.hints import Hints
from peer.replication.messages import EpochOk
from peer.replication.replica import Listeners, Replica
from peer.replication.timekeeper import Timekeeper
from peer.runtime import join, older_database, rejoin, tls_options
from peer.runtime.bulkservice import BulkService
from peer.runtime.census import Census
from peer.runtime.changes import Changes
from peer.runtime.cluster_file import address_book
from peer.runtime.compaction import Compaction
from peer.runtime.dispatch import answer
from peer.runtime.faults import dev_socket
from peer.runtime.identity_files import cluster_keys, follow_root_key
from peer.runtime.machine.file_identity import identity_of
from peer.runtime.machine.mounts import has_rows_on_ssd, is_alone, shared_pool, shares_disk
from peer.runtime.mail import carrier_of, hook_of, receivers_of
from peer.runtime.masterkeys import masters_of
from peer.runtime.network import Network
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.settings import ACCOUNTS, MAX_CHUNK_BYTES, PeerConfig, parse_networks
from peer.services.backup.configurator import BackupConfigurator
from peer.services.backup.guarded_stores import guarded_store
from peer.services.backup.service import Backups
from peer.services.clusterkey.held import NOTE, ClusterKeys
from peer.services.clusterkey.rotation import Rotation
from peer.services.clusterkey.sealed import Keyring
from peer.services.moves.service import Mover
from peer.services.notifications.sender import Sender
from peer.services.notifications.targets import Targets
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.datadir import DataDir
from peer.storage.scratch import ScratchFile
from peer.storage.segments import Limits
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import SqliteOptions
from ring.epoch import Epoch
from ring.levels import SEEKS_LEVEL

CLIENT_BUFFERS, REPLICA_BUFFERS, SERVE_BUFFERS = 24, 12, 4


class Assembly:
    """The parts of one peer.

    Some parts depend on each other: the replica and its network, and the parts that report changes and those that react
    to them. So `network` and `changes` are made first, and completed by `connect` when the other parts exist.
    """

    def __init__(
        self,
        config: PeerConfig,
        directory: DataDir,
        loop: asyncio.AbstractEventLoop,
        end: Callable[[AtollError], None],
        damaged: Callable[[str], None],
        shared: Shared | None = None,
    ) -> None:
        """`end(why)` is called on the loop when the peer has to end by itself. `damaged(why)` is called when the
        metadata database turns out to be damaged, in any thread and perhaps repeatedly.

        May write DIR/cluster.key (`cluster_keys`). Raises Corrupt, Forgot, Full or StartupError if the directory or an
        option cannot be used; then nothing is left open.
        """
        self._config = config
        self._directory = directory
        self._loop = loop
        self._end = end
        self._shared = shared
        self.machine_config = replace(config, zone=shared.machine) if shared and shared.machine else config
        """For the name in certificates and alerts. A moved disk starts in the zone of its former machine."""
        self._budget = Budget(memory_bytes(), 1 if shared is None else shared.disks)
        self.running = Running(is_dev=bool(dev_socket()))
        self._masters = masters_of(config)
        keyring = Keyring(lambda: self._masters.keys)
        cluster_keys(config, directory, keyring)
        stale_log.settle(directory.path)
        self.watermark = watermark.read(directory.segments_path)
        """The watermark as it was before this start."""
        self.env = LoopEnv(loop)
        self.changes = Changes()
        self.vitals = Vitals(directory.rows_path, directory.segments_path, self.changes)
        self.rows = SqliteRows(
            directory.rows_path,
            loop,
            options=SqliteOptions(
                cache_bytes=self._budget.scaled(SqliteOptions().cache_bytes),
                erase_after_s=config.erase_after_s,
            ),
            space=directory.ballast,
            damaged=damaged,
            monitor=self.vitals.rows,
        )
        try:
            self.me = self._member_id()
            logs.PEER.name, logs.PEER.id = config.name or self.me[:8], self.me
            self.cluster_keys = ClusterKeys(
                loop, directory, config.cluster_key_file, meta.load(self.rows, NOTE), keyring
            )
            self._storage()
            self._replication()
            self._peer_port()
            self._status()
            self._share_ports()
            self._surfaces()
        except BaseException:
            self.rows.close()
            raise

    def _member_id(self) -> str:
        """The member id in the database, or a new random one, which is not stored yet. Raises Forgot or StartupError if
        the database is not this directory's (`rejoin.check_owner`), Older if the disk is ahead of it, and Corrupt if
        its table `meta` is damaged."""
        meta.check(self.rows)
        me = (meta.load(self.rows, rejoin.MEMBER_KEY) or b"").decode()
        if self.watermark and watermark.is_older(self.rows, self.watermark):
            raise older_database.Older(self._directory, me, self.watermark)
        rejoin.check_owner(self._directory, me)
        older_database.withdraw_question(self._directory)
        return me or secrets.token_hex(8)

    def _storage(self) -> None:
        """Build the chunk files and their disk threads. The segments are not opened yet."""
        options = ChunkOptions(
            limits=Limits(floor=self._directory.floor_bytes, capacity=self._config.capacity_bytes),
            erase_after_s=self._config.erase_after_s,
        )
        self.files = ChunkFiles(self._directory.segments_path, options=options, monitor=self.vitals.segments)
        self.disk = DiskThreads(self.files, self._loop)
        self.disk.after_loop_read = self.rows.cache.discount
        self.rows.cache.wake_disk = self.vitals.wake

    def _replication(self) -> None:
        """Build the replica of registers, the chunk store, the buffer pools, healing, and the connections to other
        peers. `--join`, if given, replaces the seeds in the address book."""
        config = self._config
        self.book = address_book(self._directory)
        self.book.seeds = config.join or self.book.seeds
        self.network = Network(self.book, self.running)
        hints = Hints(self.env, self.rows, config.capacity_bytes or self._directory.total_bytes)
        listeners = Listeners(self._on_epoch, self._end, hints.missed, self.changes.level)
        self.replica = Replica(self.env, self.network, self.rows, self.me, listeners)
        self.replica.spin_ups.own_disk = self.vitals.is_waking
        epochs = self.replica.epochs
        self.cluster_keys.follow(epochs.current)
        self.replica.seal_root, self.replica.open_root = (
            self.cluster_keys.seal_root,
            self.cluster_keys.open_root,
        )
        self.files.may_sum = lambda: epochs.current is not None and epochs.current.format_level >= SEEKS_LEVEL
        self.replica.throttle.disk_waits = lambda: (
            self.vitals.rows.waited_for or self.vitals.segments.waited_for
        )
        if self._shared is not None:
            self.replica.throttle.bandwidth.booked_s = self._shared.board.booked_s
        self.timekeeper = Timekeeper(self.replica, self.rows, system.boot_id())
        self.stats = Stats()
        hello, address_of = self.network.hello, self.network.address_of
        self.replica.preference.round_trip_s = self.book.round_trips.of
        self.peers = Peers(
            hello,
            self.cluster_keys.accepted,
            partial(answer, self.replica),
            address_of,
            stats=self.stats,
            measured=self.book.round_trips.measured,
        )
        self.network.connect(self.replica, self.peers)
        self.replica.serve(messages.Join, self._on_join, votes=False)
        epoch = self.replica.epochs.current
        if epoch is not None and epoch.has_fragments:
            erasure.load()
        # A joining peer learns the cluster's chunk size only when it is admitted. Untouched pages take no memory.
        first_size = config.chunk_bytes if config.found else MAX_CHUNK_BYTES
        size = epoch.chunk_bytes if epoch is not None else first_size
        self.client_pool = BufferPool(self._budget.scaled(CLIENT_BUFFERS), name="client", chunk_bytes=size)
        self.replica_pool = BufferPool(REPLICA_BUFFERS, name="replica", chunk_bytes=size)
        self.serve_pool = BufferPool(SERVE_BUFFERS, name="serve", chunk_bytes=size)
        self._siblings = None
        if (shared := self._shared) is not None and shared.inboxes:
            self._siblings = Siblings(shared.board, shared.inboxes, shared.slot, self.me)
        self.bulk = BulkClient(
            hello,
            self.cluster_keys.accepted,
            address_of,
            chunk_bytes=size,
            stats=self.stats,
            siblings=self._siblings,
        )
        self.bulk.is_far = self.replica.is_far
        self.store = ChunkStore(self.env, self.rows, self.disk, self.replica, self.replica_pool, hints)
        siblings = tuple if self._shared is None else self._shared.board.members
        replica = self.replica
        replica.registers.set_sibling_check(
            lambda member: (
                member in siblings()
                and member not in (self.me, *replica.degraded)
                and replica.may_be_alive(member)
            )
        )
        self.chunks = Chunks(
            self.env,
            self.replica,
            self.store,
            self.bulk,
            self.client_pool,
            self.replica_pool,
            siblings,
            work=self.disk.work,
            budget=self._budget,
        )
        replica.serve(messages.ReadRange, partial(on_read_range, self.store, self.serve_pool))
        self.chunks.peek = self.disk.peek
        self.chunks.spread.is_cold = lambda: self.disk.is_cold
        self.census = Census(self.env, self.rows, self.files, self.store, self.replica.identity.boot)
        storage = Storage(
            self.rows,
            self.disk,
            self.client_pool,
            held_bytes=lambda: self.files.stats["live_bytes"],
            counted=lambda: not self.files.counting,
            scratch=ScratchFile(self._directory.segments_path, lambda: self.files.full),
            walk_scratch=ScratchFile(self._directory.segments_path, lambda: self.files.full),
            floor_bytes=self._directory.floor_bytes,
        )
        options = HealingOptions(
            garbage_after_s=config.garbage_after_s,
            scrub_every_s=config.scrub_every_s,
            scrub_bytes_per_s=config.scrub_bytes_per_s,
            evict_after_s=config.evict_after_s,
        )
        self.healing = Healing(
            self.replica, self.chunks, storage, NAMING, self.network.is_known_alive, self._end, options
        )
        self.census.on_partition = self.healing.build_digest
        self.healing.workers.also_shown.append(partial(self.census.status, replica))
        self.healing.eviction.host_of = lambda member: (address_of(member) or ("",))[0]
        self.compaction = Compaction(
            self.env,
            self.files,
            self.disk,
            self.store,
            self.client_pool,
            replica.throttle,
            self.healing.garbage.check,
            self.healing.scrub.start,
            self._bytes_beside_segments,
            lambda: is_alone(self._directory.segments_home),
        )
        self.running.compaction = lambda: self.compaction.report

    def _bytes_beside_segments(self) -> int:
        directory = self._directory
        if shared_pool(directory.rows_path.parent) != shared_pool(directory.segments_path):
            return 0
        # The database counts twice, because btrfs also keeps extents that are partly overwritten.
        return 2 * self.rows.file_bytes + (directory.ballast.size if directory.ballast.held else 0)

    def _on_epoch(self, epoch: Epoch) -> None:
        self.cluster_keys.follow(epoch)
        follow_root_key(self._directory, self.cluster_keys.open_root(epoch), self.cluster_keys.sealing_key)
        self.changes.epoch(epoch)
        self.accounts.counting.wake()
        if error := self.cluster_keys.missing():
            self._end(error)

    def _on_join(self, message: messages.Join, reply: Reply[EpochOk]) -> None:
        """Answer a JOIN message in a task, because an admission takes several calls to other peers. Raises Unavailable
        if this peer is in no ring yet."""
        if self.keys.founding:  # a peer that joins now could create a bucket without encryption
            raise Unavailable("this cluster is being founded; try again")
        running = self.running
        admission = partial(
            join.admit, self.replica, self.replica.epoch, self.peers, running.membership, message,
            forgot=running.forgetful.add,
        )  # fmt: skip
        answer_later(self.env, admission, reply, "admission")

    def _peer_port(self) -> None:
        """Build the listener for other peers, and its services. It does not listen yet."""
        service = BulkService(self._loop, self.replica, self.store, self.files, self.serve_pool)
        self.bulk_server = BulkServer(service.handle, self.replica_pool, stats=self.stats, lend=service.lend)
        self.bulk_server.is_far = self.replica.is_far
        self.exchange = Exchange(
            self.network.hello,
            self.cluster_keys.accepted,
            self.network.on_exchange,
            stats=self.stats,
            measured=self.book.round_trips.measured,
        )
        services: dict[str, Service] = {
            "calls": self.peers,
            "bulk": self.bulk_server,
            "gossip": self.exchange,
        }
        self.listener = Listener(
            self.network.hello,
            self.cluster_keys.accepted,
            services,
            stats=self.stats,
            siblings=self._siblings,
        )

    def _status(self) -> None:
        """Build the parts that report on this peer and the cluster, and connect `changes`."""
        config = self._config
        self.journal = Journal(self.env.wall_us, self.replica.identity.boot)
        self.reporter = Reporter(self.journal, self.replica.epochs.current, self.me)
        self.requests = Requests("api", OPERATIONS)
        self.s3_requests = Requests("s3", S3_OPERATIONS)
        self.sources = Sources(
            name=config.name, zone=config.zone, capacity_bytes=config.capacity_bytes or self._directory.total_bytes,
            directory=self._directory, rows=self.rows, files=self.files, vitals=self.vitals,
            pools=(self.client_pool, self.replica_pool, self.serve_pool, *self.chunks.fragments.pools),
            replica=self.replica, chunks=self.chunks,
            healing=self.healing, address_of=self.network.address_of, journal=self.journal,
            requests=AllPorts((self.requests, self.s3_requests)), running=self.running,
            board=None if self._shared is None else self._shared.board, shared_pool=shared_pool, is_alone=is_alone,
            rows_on_ssd=has_rows_on_ssd(self._directory.path),
        )  # fmt: skip
        self.about = partial(about, self.sources)
        self.cluster = ClusterView(self.replica, lambda: self.running.membership, self.about, __version__)
        self.cluster.polls.counters = partial(counters, self.sources)
        self.workers = WorkersView(self.replica, self.healing.workers, self.cluster, self.healing.rate_limit)
        self.cluster_journal = ClusterJournal(self.replica, self.journal, self.cluster.is_living)
        self.history = History(self.replica, self.cluster)
        self.events = Events(self.cluster, self.workers, self.cluster_journal, self.history)
        self.health_journal = HealthJournal(self.replica, self.cluster, self.journal)
        notes, receivers = meta.Notes(self.env, self.rows), receivers_of(self.machine_config, self.journal)
        self.alerts = Alerts(self.env, notes, self.cluster, self.journal, receivers, self.sources.board)
        self.running.alerts, self.alerts.set_flags = self.alerts.report, self.vitals.flag
        self.changes.on_any.append(self.alerts.request_poll)
        self.sampler = Sampler(self.env, notes, lambda: self.rows.sequence, self.cluster.poll_snapshot)
        damage_log = DamageLog(self.env, notes)
        self.reporter.on_damage, self.running.damage_found_s = damage_log.note, lambda: damage_log.found_s
        self.running.growth = lambda: self.sampler.samples
        self.changes.connect(self.sources, self.book, self.peers, self.events, self.reporter)

    def _fitness(self) -> Fitness:
        if self.cluster.inactive_reasons():
            return Fitness.WAITING
        if self.replica.is_leaving:
            return Fitness.LEAVING
        if SLOW in self.vitals.flags:
            return Fitness.SLOW_DISK
        return Fitness.READY if self.cluster.ready()[0] else Fitness.NOT_READY

    def _share_ports(self) -> None:
        self.api_port = self.s3_port = None
        self.stop_notice = StopNotice() if self._shared is None else self._shared.board.stop_notice
        if self._shared is not None:
            seat = Seat(self._shared, self.me, self._fitness)
            self.changes.on_readiness.append(seat.changed)
            self.api_port, self.s3_port = SharedPort(seat, API), SharedPort(seat, S3)

    def _surfaces(self) -> None:
        """Build the S3 and API servers, the objects and accounts behind them, and the workers for expiry and
        notifications. Nothing listens or runs yet. Raises StartupError if the options for mails
        or the code hook are wrong."""
        config, sources = self._config, self.sources
        objects = Objects(
            self.replica,
            self.chunks,
            self.client_pool,
            garbage=self.healing.garbage,
            masters=self._masters,
            work=self.disk.work,
            budget=self._budget,
        )
        self.keys = self.running.keys = objects.keys
        self._masters.on_reload = self.cluster_keys.follow_masters
        self.keys.on_checked = partial(self.cluster_keys.follow_masters, checked=True)
        self.watch_keys = partial(objects.keys.watch, partial(objects.buckets.page, "", MAX_LISTED))
        self.running.upload_turns = objects.uploads.queues.buffers
        self.keys.founding = meta.load(self.rows, join.FOUNDER_KEY) is not None
        self.upkeep = Upkeep(
            self.replica, self.rows, objects, pass_every_s=config.upkeep_every_s, day_s=config.lifecycle_day_s
        )  # fmt: skip
        objects.damage.all_answer = self.cluster.all_answer
        damage_search = DamageSearch(self.replica, self.rows, self.chunks, self.healing, objects.damage)
        self.running.losses = damage_search.report
        self.widened = Widened(self.replica, objects)
        self.cluster.widened_deny_buckets = self.widened.names
        self.hasher = Argon2()
        options = AccountOptions(
            **{name: getattr(config, name) for name in ACCOUNTS},
            registration=config.registration,
            registration_domains=tuple(config.registration_domains.replace(",", " ").split()),
            public_url=tls_options.links_url(config),
        )
        self.accounts = Accounts(
            self.replica, self.cluster_keys.sealer, self.hasher, options, carrier=carrier_of(config, self.journal),
            hook=hook_of(config), lacks=partial(lacks_of, self.healing),
        )  # fmt: skip
        if sources.board is not None:
            accounts = self.accounts
            for kind in (
                accounts.tenants,
                accounts.users,
                accounts.providers,
                accounts.keys,
                accounts.sessions,
                accounts.links,
                accounts.policies,
                accounts.groups,
            ):
                kind.fresh.stamps = sources.board.stamps
        objects.obey(self.accounts.quotas)
        objects.report_shared_deletions(SharedFolders(objects, self.replica).after_deletion)
        self.running.sums = lambda: self.accounts.counting.sums
        self.mover = Mover(self.replica, self.rows, objects, self.accounts, log_file)
        over = [
            *rules(self.accounts, objects.buckets),
            ShareIds(objects, self.replica).sweep_rule(self.accounts),
            self.mover.records.expiry,
            LockTable(self.replica).expiry,
        ]
        sweep = Sweep(self.replica, self.rows, over, pass_every_s=config.upkeep_every_s)
        targets = Targets(self.replica, self.accounts.sealer, Webhooks())
        sender = Sender(self.replica, self.rows, objects, targets)
        self.running.notifications = sender.info
        self.system_workers: list[Worker] = [self.upkeep, sweep, sender, damage_search]
        """They start when the peer may vote, and may use every bucket."""
        open_store = partial(guarded_store, spool=config.data, clock_us=self.env.wall_us)
        on_data_disk = partial(
            shares_disk, directories=(self._directory.rows_path, self._directory.segments_path)
        )
        self.backups = Backups(
            self.replica,
            self.rows,
            objects,
            self.accounts.sealer,
            open_store,
            on_data_disk=on_data_disk,
            identify_file=identity_of,
            spool=config.data,
            is_stuck=self.network.is_stuck,
        )
        self.healing.workers.expect(*self.system_workers, self.backups.worker, self.accounts.counting)
        self.running.backups, self.running.is_loading_backups = self.backups.reports, self.backups.is_loading
        self.running.restore = lambda: self.backups.restores.report
        note = partial(self.reporter.process, "client_hidden", level=WARNING)
        proxies = Proxies(parse_networks(config.trusted_proxies), note, self.env.now)
        self.rotation = Rotation(self.replica, self.cluster_keys, self.cluster.is_living)
        self.running.old_seals = lambda: self.rotation.is_unfinished
        context = ApiContext(
            objects=objects,
            accounts=self.accounts,
            requests=self.requests,
            limits=config.limits,
            budget=objects.uploads.queues.clients,
            proxies=proxies,
            sites=config.sites,
            replica=self.replica,
            targets=targets,
            alerts=self.alerts,
            mover=self.mover,
            backups=self.backups,
            backup_setup=BackupConfigurator(
                self.replica, self.backups, objects, self.accounts.sealer, self.cluster, config.data
            ),
            cluster=self.cluster,
            endpoints=Endpoints(self.env, self.cluster),
            workers=self.workers,
            ring=RingAdmin(self.replica, self.cluster),
            rotation=self.rotation,
            events=self.events,
            lookup=Lookup(self.replica, objects, self.cluster.snapshot),
            journal=self.journal,
            cluster_journal=self.cluster_journal,
            history=self.history,
            metrics=Metrics(
                sources,
                (self.requests, self.s3_requests),
                self.cluster,
                self.peers,
                self.events,
                self.accounts,
                sender,
            ).render,
            shared=self.api_port,
            stop_notice=self.stop_notice,
            metrics_public=config.metrics_public,
            has_public_url=bool(config.public_url),
            lab=Lab(dev_socket()),
            previews=Previews(self._budget, self._shared),
        )
        self.api = ApiServer(context)
        s3 = S3Context(
            objects=objects,
            accounts=self.accounts,
            requests=self.s3_requests,
            limits=config.limits,
            budget=objects.uploads.queues.clients,
            proxies=proxies,
            replica=self.replica,
            targets=targets,
            domain=config.domain,
            api_port=config.api_port,
            sites=config.sites,
            health=partial(minio_status, context),
            encrypt=partial(encrypt_bucket, context),
        )
        self.s3 = S3Server(s3)
