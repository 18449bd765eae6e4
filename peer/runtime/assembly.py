"""Builds all parts of a real peer: the devices for its `Core`, and the status and the ports around that.

`peer.runtime.peer` starts them.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from atoll import __version__
from atoll.errors import AtollError
from peer.base import logs, system
from peer.base.buffers import BufferPool
from peer.base.machine import API, S3, Fitness, Shared
from peer.base.memory import Budget, memory_bytes
from peer.base.stop_notice import StopNotice
from peer.gateway.api.context import OPERATIONS, ApiContext
from peer.gateway.api.operators.encryption import encrypt_bucket
from peer.gateway.api.operators.health import minio_status
from peer.gateway.api.server import ApiServer
from peer.gateway.console.lab import Lab
from peer.gateway.console.previews.service import Previews
from peer.gateway.http.accesslog import ACCESS_LOG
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
from peer.health.status.timeline.journal import PREFIX as JOURNAL
from peer.health.status.timeline.journal import WARNING, ClusterJournal, Journal
from peer.health.status.timeline.reporter import Reporter
from peer.health.status.workers import WorkersView
from peer.identity.accounts.key_use import PREFIX as KEY_USE
from peer.identity.accounts.local_notes import LocalNotes
from peer.identity.accounts.service import AccountOptions
from peer.network.rpc.bulkclient import BulkClient
from peer.network.rpc.bulkserver import BulkServer
from peer.network.rpc.exchange import Exchange
from peer.network.rpc.listener import Listener, Service
from peer.network.rpc.peers import Peers
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.stats import Stats
from peer.objects.buckets import MAX_LISTED
from peer.replication import meta
from peer.replication.agreement.epochs import stored_in
from peer.replication.healing.service import HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.messages import Trace
from peer.runtime import older_database, rejoin, tls_options
from peer.runtime.bulkservice import BulkService
from peer.runtime.census import Census
from peer.runtime.changes import Changes
from peer.runtime.cluster_file import address_book
from peer.runtime.compaction import Compaction
from peer.runtime.core import Core, Devices
from peer.runtime.dispatch import answer
from peer.runtime.faults import dev_socket
from peer.runtime.identity_files import cluster_keys, follow_root_key
from peer.runtime.machine.mounts import has_rows_on_ssd, is_alone, shared_pool, shares_disk
from peer.runtime.mail import carrier_of, hook_of, receivers_of
from peer.runtime.masterkeys import masters_of
from peer.runtime.network import Network
from peer.runtime.object_layer import LayerOptions, ObjectLayer
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.settings import ACCOUNTS, MAX_CHUNK_BYTES, PeerConfig, parse_networks
from peer.services.backup.configurator import BackupConfigurator
from peer.services.backup.guarded_stores import guarded_store
from peer.services.clusterkey.held import NOTE, ClusterKeys
from peer.services.clusterkey.rotation import Rotation
from peer.services.clusterkey.sealed import Keyring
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
            self._core(self._devices())
            self._segment_workers()
            self._peer_port()
            self._status()
            self._share_ports()
            self._object_layer()
            self.core.on_epoch.append(self._require_keys)  # last, so that the journal has the epoch first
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

    def _devices(self) -> Devices:
        """Build the buffer pools and the connections to other peers. `--join`, if given, replaces the seeds in the
        address book."""
        config, directory, shared = self._config, self._directory, self._shared
        self.book = address_book(directory)
        self.book.seeds = config.join or self.book.seeds
        self.network = Network(self.book, self.running)
        self.stats = Stats()
        hello, address_of = self.network.hello, self.network.address_of
        self.peers = Peers(
            hello,
            self.cluster_keys.accepted,
            lambda sender, message, reply: answer(self.replica, sender, message, reply),
            address_of,
            stats=self.stats,
            measured=self.book.round_trips.measured,
        )
        # A joining peer learns the cluster's chunk size only when it is admitted. Untouched pages take no memory.
        first_size = config.chunk_bytes if config.found else MAX_CHUNK_BYTES
        size = epoch.chunk_bytes if (epoch := stored_in(self.rows)) is not None else first_size
        self.client_pool = BufferPool(self._budget.scaled(CLIENT_BUFFERS), name="client", chunk_bytes=size)
        self.replica_pool = BufferPool(REPLICA_BUFFERS, name="replica", chunk_bytes=size)
        self.serve_pool = BufferPool(SERVE_BUFFERS, name="serve", chunk_bytes=size)
        self._siblings = None
        if shared is not None and shared.inboxes:
            self._siblings = Siblings(shared.board, shared.inboxes, shared.slot, self.me)
        self.bulk = BulkClient(
            hello,
            self.cluster_keys.accepted,
            address_of,
            chunk_bytes=size,
            stats=self.stats,
            siblings=self._siblings,
        )
        storage = Storage(
            self.rows,
            self.disk,
            self.client_pool,
            held_bytes=lambda: self.files.stats["live_bytes"],
            counted=lambda: not self.files.counting,
            scratch=ScratchFile(directory.segments_path, lambda: self.files.full),
            walk_scratch=ScratchFile(directory.segments_path, lambda: self.files.full),
            floor_bytes=directory.floor_bytes,
        )
        return Devices(
            env=self.env,
            network=self.network,
            book=self.book,
            bulk=self.bulk,
            storage=storage,
            replica_pool=self.replica_pool,
            serve_pool=self.serve_pool,
            capacity_bytes=config.capacity_bytes or directory.total_bytes,
            is_disk_waking=self.vitals.is_waking,
            siblings=tuple if shared is None else shared.board.members,
            boot_id=system.boot_id(),
            work=self.disk.work,
            budget=self._budget,
        )

    def _core(self, devices: Devices) -> None:
        """Build the core, and connect it with what only a real peer has: cluster keys, page cache and sockets."""
        config, keys, vitals = self._config, self.cluster_keys, self.vitals
        options = HealingOptions(
            garbage_after_s=config.garbage_after_s,
            scrub_every_s=config.scrub_every_s,
            scrub_bytes_per_s=config.scrub_bytes_per_s,
            evict_after_s=config.evict_after_s,
        )
        core = self.core = Core(self.me, devices, options, self.running, self._end)
        self.replica, self.healing = core.replica, core.healing
        self.store, self.chunks = core.store, core.chunks
        replica, epochs = self.replica, self.replica.epochs
        self.network.connect(replica, self.peers)
        keys.follow(epochs.current)
        core.on_epoch.insert(0, self._follow_keys)  # before anything is sent because of that epoch
        replica.seal_root, replica.open_root = keys.seal_root, keys.open_root
        replica.throttle.disk_waits = lambda: vitals.rows.waited_for or vitals.segments.waited_for
        if self._shared is not None:
            replica.throttle.bandwidth.booked_s = self._shared.board.booked_s
        self.files.may_sum = lambda: epochs.current is not None and epochs.current.format_level >= SEEKS_LEVEL
        self.bulk.is_far = replica.is_far
        self.chunks.peek = self.disk.peek
        self.chunks.spread.is_cold = lambda: self.disk.is_cold
        self.healing.eviction.host_of = lambda member: (self.network.address_of(member) or ("",))[0]

    def _segment_workers(self) -> None:
        replica = self.replica
        self.census = Census(self.env, self.rows, self.files, self.store, replica.identity.boot)
        self.census.on_partition = self.healing.build_digest
        self.healing.workers.also_shown.append(partial(self.census.status, replica))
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

    def _follow_keys(self, epoch: Epoch) -> None:
        self.cluster_keys.follow(epoch)
        follow_root_key(self._directory, self.cluster_keys.open_root(epoch), self.cluster_keys.sealing_key)

    def _require_keys(self, _: Epoch) -> None:
        if error := self.cluster_keys.missing():
            self._end(error)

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
        self.journal = Journal(self.env.wall_us, self.replica.identity.boot, self._local_notes(JOURNAL))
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
        self.replica.serve(Trace, ACCESS_LOG.recorder.on_trace, votes=False)
        self.history = History(self.replica, self.cluster)
        self.events = Events(self.cluster, self.workers, self.cluster_journal, self.history)
        self.health_journal = HealthJournal(self.replica, self.cluster, self.journal)
        notes, receivers = meta.Notes(self.env, self.rows), receivers_of(self.machine_config, self.journal)
        self.alerts = Alerts(
            self.env,
            notes,
            self.cluster_keys.sealer,
            self.cluster,
            self.journal,
            receivers,
            self.sources.board,
        )
        self.running.alerts, self.alerts.set_flags = self.alerts.report, self.vitals.flag
        self.changes.on_any.append(self.alerts.request_poll)
        self.sampler = Sampler(self.env, notes, lambda: self.rows.sequence, self.cluster.poll_snapshot)
        damage_log = DamageLog(self.env, notes)
        self.reporter.on_damage, self.running.damage_found_s = damage_log.note, lambda: damage_log.found_s
        self.running.growth = lambda: self.sampler.samples
        self.changes.connect(self.core, self.sources, self.peers, self.events, self.reporter)

    def _local_notes(self, prefix: bytes) -> LocalNotes:
        return LocalNotes(prefix, self.rows, self.rows.defer, self.cluster_keys.sealer)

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

    def _object_layer(self) -> None:
        """Build objects, accounts and backups, and connect them with status. Raises StartupError if the options for
        mails or the code hook are wrong."""
        config, directory, running = self._config, self._directory, self.running
        options = LayerOptions(
            masters=self._masters,
            sealer=self.cluster_keys.sealer,
            upkeep_every_s=config.upkeep_every_s,
            day_s=config.lifecycle_day_s,
            open_store=partial(guarded_store, spool=config.data, clock_us=self.env.wall_us),
            spool=config.data,
            on_data_disk=partial(shares_disk, directories=(directory.rows_path, directory.segments_path)),
            is_stuck=self.network.is_stuck,
            accounts=AccountOptions(
                **{name: getattr(config, name) for name in ACCOUNTS},
                registration=config.registration,
                registration_domains=tuple(config.registration_domains.replace(",", " ").split()),
                public_url=tls_options.links_url(config),
            ),
            carrier=carrier_of(config, self.journal),
            hook=hook_of(config),
        )
        layer = self.layer = ObjectLayer(self.core, options)
        objects, accounts = layer.objects, layer.accounts
        self.accounts, self.backups = accounts, layer.backups
        accounts.key_use.resume(self._local_notes(KEY_USE))
        self.keys = running.keys = objects.keys
        self._masters.on_reload = self.cluster_keys.follow_masters
        self.keys.on_checked = partial(self.cluster_keys.follow_masters, checked=True)
        self.watch_keys = partial(objects.keys.watch, partial(objects.buckets.page, "", MAX_LISTED))
        objects.damage.all_answer = self.cluster.all_answer
        self.cluster.widened_deny_buckets = layer.widened.names
        running.upload_turns = objects.uploads.queues.buffers
        running.losses = layer.damage_search.report
        running.sums = lambda: accounts.counting.sums
        running.notifications = layer.sender.info
        running.backups, running.is_loading_backups = self.backups.reports, self.backups.is_loading
        running.restore = lambda: self.backups.restores.report
        if self._shared is not None:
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
                kind.fresh.stamps = self._shared.board.stamps

    def _surfaces(self) -> None:
        """Build the S3 and API servers. They do not listen yet."""
        config, sources, layer = self._config, self.sources, self.layer
        objects = layer.objects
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
            targets=layer.targets,
            alerts=self.alerts,
            mover=layer.mover,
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
                layer.sender,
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
            targets=layer.targets,
            domain=config.domain,
            api_port=config.api_port,
            sites=config.sites,
            health=partial(minio_status, context),
            encrypt=partial(encrypt_bucket, context),
        )
        self.s3 = S3Server(s3)
