"""Builds all parts of a real peer: the devices for its `Core`, and the status and the ports around that.

Start reading at `_build_layers`. Each function that it calls builds one layer from those before it, and returns a record
of `parts`. A part gets all that it needs as arguments. If an earlier part has to inform a later one, it has a list of
listeners (`on_...`), to which the later one is added.
"""

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from atoll import __version__
from atoll.errors import AtollError
from peer.base import logs, system
from peer.base.buffers import BufferPool
from peer.base.machine import API, S3, Board, Fitness, Shared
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
from peer.health.status.local.sources import PeerState, Sources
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
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.stats import Stats
from peer.objects.encryption.masters import Masters
from peer.objects.store import ClusterChecks
from peer.replication import meta
from peer.replication.agreement.epochs import stored_in
from peer.replication.healing.service import HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.messages import Trace
from peer.replication.replica import LocalMachine, Replica
from peer.runtime import older_database, rejoin, tls_options
from peer.runtime.bulkservice import BulkService
from peer.runtime.census import Census
from peer.runtime.changes import Changes
from peer.runtime.cluster_file import address_book
from peer.runtime.compaction import Compaction
from peer.runtime.core import Core, Devices
from peer.runtime.faults import dev_socket
from peer.runtime.identity_files import cluster_keys, follow_root_key
from peer.runtime.machine.mounts import has_rows_on_ssd, is_alone, shared_pool, shares_disk
from peer.runtime.mail import carrier_of, hook_of, receivers_of
from peer.runtime.masterkeys import find_obstacle, masters_of
from peer.runtime.network import Network
from peer.runtime.object_layer import LayerOptions, ObjectLayer
from peer.runtime.parts import ClientPorts, Connections, Disk, Parts, PeerPort, SegmentWorkers, Status
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.recovery.override import given_up
from peer.runtime.recovery.watermark import Watermark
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


@dataclass(frozen=True, slots=True, kw_only=True)
class _Base:
    """What is known once the database is open. Every layer is built on it."""

    config: PeerConfig
    directory: DataDir
    shared: Shared | None
    loop: asyncio.AbstractEventLoop
    env: LoopEnv
    budget: Budget
    state: PeerState
    me: str
    masters: Masters
    cluster_keys: ClusterKeys

    @property
    def board(self) -> Board | None:
        return None if self.shared is None else self.shared.board

    @property
    def capacity_bytes(self) -> int:
        return self.config.capacity_bytes or self.directory.total_bytes


def assemble(
    config: PeerConfig,
    directory: DataDir,
    loop: asyncio.AbstractEventLoop,
    shared: Shared | None,
    *,
    end: Callable[[AtollError], None],
    damaged: Callable[[str], None],
) -> Parts:
    """Open the database, and build a peer on it. Nothing listens or runs yet.

    `end(why)` is called on the loop when the peer has to end by itself. `damaged(why)` is called when the metadata
    database turns out to be damaged, in any thread and perhaps repeatedly.

    May write DIR/cluster.key (`cluster_keys`). Raises Corrupt, Forgot, Full or StartupError if the directory or an
    option cannot be used; then nothing is left open.
    """
    budget = Budget(memory_bytes(), 1 if shared is None else shared.disks)
    masters = masters_of(config)
    keyring = Keyring(lambda: masters.keys)
    # Check the key files before the database is opened, and give a new peer the DIR/cluster.key that `ClusterKeys` reads.
    cluster_keys(config, directory, keyring)
    stale_log.settle(directory.path)
    last_mark = watermark.read(directory.segments_path)
    env = LoopEnv(loop)
    vitals = Vitals(directory.rows_path, directory.segments_path)
    options = SqliteOptions(
        cache_bytes=budget.scaled(SqliteOptions().cache_bytes), erase_after_s=config.erase_after_s
    )
    rows = SqliteRows(
        directory.rows_path,
        loop,
        options=options,
        space=directory.ballast,
        damaged=damaged,
        monitor=vitals.rows,
    )
    try:
        me = _member_id(directory, rows, last_mark)
        logs.PEER.name, logs.PEER.id = config.name or me[:8], me
        keys = ClusterKeys(loop, directory, config.cluster_key_file, meta.load(rows, NOTE), keyring)
        base = _Base(
            config=config, directory=directory, shared=shared, loop=loop, env=env, budget=budget, state=PeerState(),
            me=me, masters=masters, cluster_keys=keys,
        )  # fmt: skip
        return _build_layers(base, rows, vitals, last_mark, end)
    except BaseException:
        rows.close()
        raise


def machine_config(config: PeerConfig, shared: Shared | None) -> PeerConfig:
    """The options for the name in certificates and alerts. A moved disk starts in the zone of its former machine."""
    return replace(config, zone=shared.machine) if shared and shared.machine else config


def _member_id(directory: DataDir, rows: SqliteRows, last_mark: Watermark | None) -> str:
    """The member id in the database, or a new random one, which is not stored yet. Raises Forgot or StartupError if
    the database is not this directory's (`rejoin.check_owner`), Older if the disk is ahead of it, and Corrupt if
    its table `meta` is damaged."""
    meta.check(rows)
    me = (meta.load(rows, rejoin.MEMBER_KEY) or b"").decode()
    if last_mark and watermark.is_older(rows, last_mark):
        raise older_database.Older(directory, me, last_mark)
    rejoin.check_owner(directory, me)
    older_database.withdraw_question(directory)
    return me or secrets.token_hex(8)


def _build_layers(
    base: _Base,
    rows: SqliteRows,
    vitals: Vitals,
    last_mark: Watermark | None,
    end: Callable[[AtollError], None],
) -> Parts:
    # Two functions reach ahead to later layers. Neither may be called before the peer is built.
    # Disk and network are below the replica, but the format of new records and the greeting depend on its ring.
    def get_replica() -> Replica:
        return core.replica

    # Objects ask the view of the cluster, which includes this peer's report on its objects.
    def get_sources() -> Sources:
        return status.sources

    disk = _build_disk(base, rows, vitals, last_mark, get_replica)
    connections = _build_connections(base, rows, get_replica)
    core = _build_core(base, disk, connections, end)
    segments = _build_segment_workers(base, disk, core)
    peer_port = _build_peer_port(base, disk, connections, core)

    journal = Journal(base.env.wall_us, core.replica.identity.boot, _local_notes(base, rows, JOURNAL))
    cluster = _build_cluster_view(base, core, get_sources)
    layer = _build_object_layer(base, disk, connections, core, cluster, journal)
    rotation = Rotation(core.replica, base.cluster_keys, cluster.is_living)
    status = _build_status(base, disk, connections, core, segments, layer, rotation, cluster, journal)

    changes = Changes(core, status.sources, connections.peers, status.events, status.reporter)
    changes.on_any.append(status.alerts.request_poll)
    # This listener comes last, so that the journal has the epoch before the peer ends.
    core.on_epoch.append(partial(_require_keys, base.cluster_keys, end))
    ports = _build_client_ports(base, connections, core, layer, rotation, status, changes)
    return Parts(
        me=base.me, env=base.env, state=base.state, cluster_keys=base.cluster_keys, disk=disk, connections=connections,
        core=core, segments=segments, peer_port=peer_port, layer=layer, rotation=rotation, status=status,
        changes=changes, ports=ports,
    )  # fmt: skip


# --- disk, network and core


def _build_disk(
    base: _Base,
    rows: SqliteRows,
    vitals: Vitals,
    last_mark: Watermark | None,
    get_replica: Callable[[], Replica],
) -> Disk:
    def may_sum() -> bool:
        epoch = get_replica().epochs.current
        return epoch is not None and epoch.format_level >= SEEKS_LEVEL

    config, directory = base.config, base.directory
    options = ChunkOptions(
        limits=Limits(floor=directory.floor_bytes, capacity=config.capacity_bytes),
        erase_after_s=config.erase_after_s,
    )
    files = ChunkFiles(directory.segments_path, may_sum=may_sum, options=options, monitor=vitals.segments)
    threads = DiskThreads(files, base.loop, after_loop_read=rows.cache.discount)
    return Disk(rows, files, threads, vitals, last_mark)


def _build_connections(base: _Base, rows: SqliteRows, get_replica: Callable[[], Replica]) -> Connections:
    """`--join`, if given, replaces the seeds in the address book."""
    config, shared, accepted_keys = base.config, base.shared, base.cluster_keys.accepted
    book = address_book(base.directory)
    book.seeds = config.join or book.seeds
    stats = Stats()
    network = Network(book, base.state, accepted_keys, stats, get_replica)
    # A joining peer learns the cluster's chunk size only when it is admitted. Untouched pages take no memory.
    first_size = config.chunk_bytes if config.found else MAX_CHUNK_BYTES
    chunk_bytes = epoch.chunk_bytes if (epoch := stored_in(rows)) is not None else first_size
    siblings = None
    if shared is not None and shared.inboxes:
        siblings = Siblings(shared.board, shared.inboxes, shared.slot, base.me)
    bulk = BulkClient(
        network.hello,
        accepted_keys,
        network.address_of,
        is_far=lambda member: get_replica().is_far(member),
        chunk_bytes=chunk_bytes,
        stats=stats,
        siblings=siblings,
    )
    return Connections(book, network, network.peers, bulk, siblings, stats, chunk_bytes)


def _build_core(base: _Base, disk: Disk, connections: Connections, end: Callable[[AtollError], None]) -> Core:
    config, keys = base.config, base.cluster_keys
    options = HealingOptions(
        garbage_after_s=config.garbage_after_s,
        scrub_every_s=config.scrub_every_s,
        scrub_bytes_per_s=config.scrub_bytes_per_s,
        evict_after_s=config.evict_after_s,
    )
    core = Core(base.me, _devices(base, disk, connections), options, base.state, end)

    def follow_keys(epoch: Epoch) -> None:
        keys.follow(epoch)
        follow_root_key(base.directory, keys.open_root(epoch), keys.sealing_key)

    keys.follow(core.replica.epochs.current)
    core.on_epoch.insert(0, follow_keys)  # before anything is sent because of that epoch
    return core


def _devices(base: _Base, disk: Disk, connections: Connections) -> Devices:
    directory, board, files, vitals = base.directory, base.board, disk.files, disk.vitals
    pool = partial(BufferPool, chunk_bytes=connections.chunk_bytes)
    storage = Storage(
        disk.rows,
        disk.threads,
        pool(base.budget.scaled(CLIENT_BUFFERS), name="client"),
        held_bytes=lambda: files.stats["live_bytes"],
        counted=lambda: not files.counting,
        scratch=ScratchFile(directory.segments_path, lambda: files.full),
        walk_scratch=ScratchFile(directory.segments_path, lambda: files.full),
        floor_bytes=directory.floor_bytes,
    )
    machine = LocalMachine(
        is_disk_waking=vitals.is_waking,
        disk_waits=lambda: vitals.rows.waited_for or vitals.segments.waited_for,
        siblings=tuple if board is None else board.members,
        booked_s=None if board is None else board.booked_s,
    )
    return Devices(
        env=base.env,
        network=connections.network,
        book=connections.book,
        bulk=connections.bulk,
        storage=storage,
        machine=machine,
        root_seal=base.cluster_keys,
        replica_pool=pool(REPLICA_BUFFERS, name="replica"),
        serve_pool=pool(SERVE_BUFFERS, name="serve"),
        capacity_bytes=base.capacity_bytes,
        boot_id=system.boot_id(),
        work=disk.threads.work,
        budget=base.budget,
    )


def _require_keys(keys: ClusterKeys, end: Callable[[AtollError], None], _: Epoch) -> None:
    if error := keys.missing():
        end(error)


def _build_segment_workers(base: _Base, disk: Disk, core: Core) -> SegmentWorkers:
    replica, healing = core.replica, core.healing
    census = Census(base.env, disk.rows, disk.files, core.store, replica.identity.boot, healing.build_digest)
    healing.workers.also_shown.append(partial(census.status, replica))
    compaction = Compaction(
        base.env,
        disk.files,
        disk.threads,
        core.store,
        core.devices.storage.pool,
        replica.throttle,
        unreferenced=healing.garbage.check,
        scrub=healing.scrub.start,
        other_bytes=partial(_bytes_beside_segments, base.directory, disk.rows),
        is_alone=lambda: is_alone(base.directory.segments_home),
    )
    return SegmentWorkers(census, compaction)


def _bytes_beside_segments(directory: DataDir, rows: SqliteRows) -> int:
    if shared_pool(directory.rows_path.parent) != shared_pool(directory.segments_path):
        return 0
    # The database counts twice, because btrfs also keeps extents that are partly overwritten.
    return 2 * rows.file_bytes + (directory.ballast.size if directory.ballast.held else 0)


def _build_peer_port(base: _Base, disk: Disk, connections: Connections, core: Core) -> PeerPort:
    network, stats, accepted_keys = connections.network, connections.stats, base.cluster_keys.accepted
    service = BulkService(base.loop, core.replica, core.store, disk.files, core.devices.serve_pool)
    bulk_server = BulkServer(
        service.handle, core.devices.replica_pool, is_far=core.replica.is_far, stats=stats, lend=service.lend
    )
    exchange = Exchange(
        network.hello,
        accepted_keys,
        network.on_exchange,
        stats=stats,
        measured=connections.book.round_trips.measured,
    )
    services: dict[str, Service] = {"calls": connections.peers, "bulk": bulk_server, "gossip": exchange}
    listener = Listener(network.hello, accepted_keys, services, stats=stats, siblings=connections.siblings)
    return PeerPort(listener, bulk_server, exchange)


# --- objects and status


def _local_notes(base: _Base, rows: SqliteRows, prefix: bytes) -> LocalNotes:
    return LocalNotes(prefix, rows, rows.defer, base.cluster_keys.sealer)


def _build_cluster_view(base: _Base, core: Core, get_sources: Callable[[], Sources]) -> ClusterView:
    return ClusterView(
        core.replica,
        lambda: base.state.membership,
        lambda: about(get_sources()),
        __version__,
        counters=lambda: counters(get_sources()),
        widened_deny_buckets=lambda: get_sources().widened_deny_buckets(),
    )


def _build_object_layer(
    base: _Base, disk: Disk, connections: Connections, core: Core, cluster: ClusterView, journal: Journal
) -> ObjectLayer:
    """Raises StartupError if the options for mails or the code hook are wrong."""
    config, directory, keys = base.config, base.directory, base.cluster_keys
    options = LayerOptions(
        masters=base.masters,
        sealer=keys.sealer,
        checks=ClusterChecks(cluster.all_answer, partial(find_obstacle, core.replica, cluster)),
        upkeep_every_s=config.upkeep_every_s,
        day_s=config.lifecycle_day_s,
        open_store=partial(guarded_store, spool=config.data, clock_us=base.env.wall_us),
        spool=config.data,
        on_data_disk=partial(shares_disk, directories=(directory.rows_path, directory.segments_path)),
        is_stuck=connections.network.is_stuck,
        stamps=None if base.board is None else base.board.stamps,
        accounts=AccountOptions(
            **{name: getattr(config, name) for name in ACCOUNTS},
            registration=config.registration,
            registration_domains=tuple(config.registration_domains.replace(",", " ").split()),
            public_url=tls_options.links_url(config),
        ),
        carrier=carrier_of(config, journal),
        hook=hook_of(config),
    )
    layer = ObjectLayer(core, options)
    layer.accounts.key_use.resume(_local_notes(base, disk.rows, KEY_USE))
    base.masters.on_reload.append(keys.follow_masters)
    layer.objects.keys.on_checked.append(partial(keys.follow_masters, checked=True))
    return layer


def _build_status(
    base: _Base,
    disk: Disk,
    connections: Connections,
    core: Core,
    segments: SegmentWorkers,
    layer: ObjectLayer,
    rotation: Rotation,
    cluster: ClusterView,
    journal: Journal,
) -> Status:
    """Raises StartupError if the options for alerts are wrong."""
    env, replica, healing, devices = base.env, core.replica, core.healing, core.devices
    notes = meta.Notes(env, disk.rows)
    receivers = receivers_of(machine_config(base.config, base.shared), journal)
    alerts = Alerts(
        env,
        notes,
        base.cluster_keys.sealer,
        cluster,
        journal,
        receivers,
        base.board,
        set_flags=disk.vitals.flag,
    )
    sampler = Sampler(env, notes, lambda: disk.rows.sequence, cluster.poll_snapshot)
    damage_log = DamageLog(env, notes)
    api_requests, s3_requests = Requests("api", OPERATIONS), Requests("s3", S3_OPERATIONS)
    sources = Sources(
        name=base.config.name,
        zone=base.config.zone,
        is_dev=bool(dev_socket()),
        state=base.state,
        board=base.board,
        journal=journal,
        requests=AllPorts((api_requests, s3_requests)),
        # the disk
        capacity_bytes=base.capacity_bytes,
        directory=base.directory,
        rows=disk.rows,
        files=disk.files,
        vitals=disk.vitals,
        rows_on_ssd=has_rows_on_ssd(base.directory.path),
        shared_pool=shared_pool,
        is_alone=is_alone,
        compaction=lambda: segments.compaction.report,
        damage_found_s=lambda: damage_log.found_s,
        # the core
        replica=replica,
        chunks=core.chunks,
        healing=healing,
        pools=(devices.storage.pool, devices.replica_pool, devices.serve_pool, *core.chunks.fragments.pools),
        address_of=connections.network.address_of,
        given_up=given_up(disk.rows),
        # objects, accounts and backups
        keys=layer.objects.keys,
        upload_turns=layer.objects.uploads.queues.buffers,
        links_url=layer.accounts.public_url,
        sums=lambda: layer.accounts.counting.sums,
        losses=layer.damage_search.report,
        widened_deny_buckets=layer.widened.names,
        notifications=layer.sender.info,
        backups=layer.backups.reports,
        is_loading_backups=layer.backups.is_loading,
        restore=lambda: layer.backups.restores.report,
        # the cluster
        old_seals=lambda: rotation.is_unfinished,
        alerts=alerts.report,
        growth=lambda: sampler.samples,
    )
    workers = WorkersView(replica, healing.workers, cluster, healing.rate_limit)
    cluster_journal = ClusterJournal(replica, journal, cluster.is_living)
    history = History(replica, cluster)
    replica.serve(Trace, ACCESS_LOG.recorder.on_trace, votes=False)
    return Status(
        sources=sources,
        cluster=cluster,
        workers=workers,
        reporter=Reporter(journal, replica.epochs.current, base.me, on_damage=damage_log.note),
        cluster_journal=cluster_journal,
        health_journal=HealthJournal(replica, cluster, journal),
        history=history,
        events=Events(cluster, workers, cluster_journal, history),
        alerts=alerts,
        sampler=sampler,
        api_requests=api_requests,
        s3_requests=s3_requests,
    )


# --- the ports for clients


def _build_client_ports(
    base: _Base,
    connections: Connections,
    core: Core,
    layer: ObjectLayer,
    rotation: Rotation,
    status: Status,
    changes: Changes,
) -> ClientPorts:
    shared_api = shared_s3 = None
    if base.shared is not None:
        seat = Seat(base.shared, base.me, partial(_fitness, status))
        changes.on_readiness.append(seat.changed)
        shared_api, shared_s3 = SharedPort(seat, API), SharedPort(seat, S3)
    api = _api_context(base, connections, core, layer, rotation, status, shared_api)
    return ClientPorts(
        api=ApiServer(api),
        s3=S3Server(_s3_context(base.config, api, status.s3_requests)),
        shared_api=shared_api,
        shared_s3=shared_s3,
        stop_notice=api.stop_notice,
    )


def _fitness(status: Status) -> Fitness:
    if status.cluster.inactive_reasons():
        return Fitness.WAITING
    if status.sources.replica.is_leaving:
        return Fitness.LEAVING
    if SLOW in status.sources.vitals.flags:
        return Fitness.SLOW_DISK
    return Fitness.READY if status.cluster.ready()[0] else Fitness.NOT_READY


def _api_context(
    base: _Base,
    connections: Connections,
    core: Core,
    layer: ObjectLayer,
    rotation: Rotation,
    status: Status,
    shared_port: SharedPort | None,
) -> ApiContext:
    config, replica, cluster = base.config, core.replica, status.cluster
    objects, accounts = layer.objects, layer.accounts
    note_hidden_client = partial(status.reporter.process, "client_hidden", level=WARNING)
    requests = status.api_requests, status.s3_requests
    metrics = Metrics(
        status.sources, requests, cluster, connections.peers, status.events, accounts, layer.sender
    )
    return ApiContext(
        objects=objects,
        accounts=accounts,
        requests=status.api_requests,
        limits=config.limits,
        budget=objects.uploads.queues.clients,
        proxies=Proxies(parse_networks(config.trusted_proxies), note_hidden_client, base.env.now),
        sites=config.sites,
        replica=replica,
        targets=layer.targets,
        alerts=status.alerts,
        mover=layer.mover,
        backups=layer.backups,
        backup_setup=BackupConfigurator(
            replica, layer.backups, objects, accounts.sealer, cluster, config.data
        ),
        cluster=cluster,
        endpoints=Endpoints(base.env, cluster),
        workers=status.workers,
        ring=RingAdmin(replica, cluster),
        rotation=rotation,
        events=status.events,
        lookup=Lookup(replica, objects, cluster.snapshot),
        journal=status.sources.journal,
        cluster_journal=status.cluster_journal,
        history=status.history,
        metrics=metrics.render,
        shared=shared_port,
        stop_notice=StopNotice() if base.board is None else base.board.stop_notice,
        metrics_public=config.metrics_public,
        has_public_url=bool(config.public_url),
        lab=Lab(dev_socket()),
        previews=Previews(base.budget, base.shared),
    )


def _s3_context(config: PeerConfig, api: ApiContext, requests: Requests) -> S3Context:
    return S3Context(
        objects=api.objects,
        accounts=api.accounts,
        requests=requests,
        limits=api.limits,
        budget=api.budget,
        proxies=api.proxies,
        replica=api.replica,
        targets=api.targets,
        sites=api.sites,
        domain=config.domain,
        api_port=config.api_port,
        health=partial(minio_status, api),
        encrypt=partial(encrypt_bucket, api),
    )
