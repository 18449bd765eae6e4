"""The disk of a peer, its database and segments, and the buffers for chunks."""

from collections.abc import Iterable

from peer.base.buffers import BufferPool
from peer.gateway.metrics.cluster import FLAGS
from peer.gateway.metrics.families import Families, counter, counters, gauge, gauges, histogram
from peer.health.status.local.sources import Sources
from peer.health.status.local.space import database_disk
from peer.health.status.local.vitals import Vitals
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite import SqliteRows


def families(sources: Sources) -> Families:
    """The families about flags, disk latencies, database, segments and buffers. Disk space is in `of_space`."""
    yield from _behaviour(sources.vitals)
    yield from _rows(sources.rows)
    yield from _segments(sources.files)
    yield from of_buffers(sources.pools)


def of_space(sources: Sources) -> Families:
    """The families about disk space."""
    files, directory = sources.files.stats, sources.directory
    used = files["live_bytes"] + sources.rows.used_bytes
    for name, text, value in (
        ("used", "Bytes of live chunks, with headers and padding, and of rows.", used),
        (
            "capacity",
            "Bytes this peer may hold (--capacity), or the size of its file system.",
            sources.capacity_bytes,
        ),
        (
            "free",
            "Bytes free in the file system of the chunks, when last looked at (every 5 s).",
            files["free_bytes"],
        ),
        ("floor", "Free bytes below which new chunks are refused.", directory.floor_bytes),
        ("total", "Size of the file system of the chunks.", directory.total_bytes),
        ("dying", "Bytes of chunks that no object names, not yet given back.", files["dying_bytes"]),
        ("preallocated", "Bytes preallocated for the next chunks.", files["preallocated_bytes"]),
    ):
        yield gauge(f"atoll_disk_{name}_bytes", text, value)
    yield gauges(
        "atoll_database_disk_used_ratio",
        "How full the file system of the database is, if the chunks are on another; 1 while the peer refuses data.",
        ["path"],
        {disk["path"]: disk["used_part"]} if (disk := database_disk(sources)) else {},
    )


def _behaviour(vitals: Vitals) -> Families:
    """The families about this peer's fault flags, and the durations of disk operations."""
    flags = vitals.flags
    yield gauges(
        "atoll_peer_flag",
        "1 while this peer reports it: full, slow or read-only disk, blocked event loop.",
        ["flag"],
        {flag: float(flag in flags) for flag in FLAGS},
    )
    disks: dict[str, DiskMonitor] = {"rows": vitals.rows}
    if vitals.segments is not vitals.rows:
        disks["segments"] = vitals.segments
    yield histogram(
        "atoll_disk_operation_duration_seconds",
        "Seconds of each database commit, segment sync and segment write. If database and segments share a disk, `disk`"
        " is `rows`.",
        ["disk", "operation"],
        (((disk, what), took) for disk, one in disks.items() for what, took in one.took.items()),
    )


def _rows(store: SqliteRows) -> Families:
    """Metrics of the database's commits, queue and write-ahead log."""
    rows = store.stats
    for name, text, key in (
        ("commits", "Commits of the database; each takes all waiting batches.", "groups"),
        ("batches", "Batches committed; many share a commit.", "batches"),
        ("written", "Rows written.", "rows"),
        ("checkpoints", "Checkpoints of the database's log.", "checkpoints"),
        ("fetches", "Reads of rows that a thread made first, because the rows were cold.", "fetches"),
        ("fetches_missed", "Those of them that waited for the disk.", "missed"),
        ("loop_misses", "Reads of rows for which the event loop waited for the disk.", "missed_on_loop"),
    ):
        yield counter(f"atoll_rows_{name}", text, rows[key])
    yield counters(
        "atoll_rows_refused",
        "Batches or commits refused: the disk is full, is read-only, or too many wait.",
        ["reason"],
        {"full": rows["full"], "read_only": rows["read_only"], "congested": rows["refused"]},
    )
    yield gauge("atoll_rows_queued_batches", "Batches that wait to be committed.", rows["queued_batches"])
    yield gauge("atoll_rows_queued_bytes", "Bytes that wait to be committed.", rows["queued_bytes"])
    yield gauge("atoll_rows_log_bytes", "Length of the database's log.", rows["wal_bytes"])


def _segments(chunks: ChunkFiles) -> Families:
    """Metrics of the segment files: the chunks they hold, appends, syncs, reads and freed bytes."""
    files = chunks.stats
    yield gauge("atoll_segments_files", "Files that hold chunks.", files["segments"])
    yield gauge("atoll_segments_chunks", "Chunks held.", files["live_count"])
    for name, text, key in (
        ("appends", "Chunks appended.", "appends"),
        ("appended_bytes", "Bytes of chunks appended.", "append_bytes"),
        ("syncs", "Syncs; concurrent appends share one.", "syncs"),
        ("reads", "Chunks read.", "reads"),
        ("read_bytes", "Bytes of chunks read.", "read_bytes"),
        ("corrupt_reads", "Reads that found a chunk damaged.", "corrupt"),
        ("punched_bytes", "Bytes given back to the file system.", "punched_bytes"),
    ):
        yield counter(f"atoll_segments_{name}", text, files[key])


def of_buffers(pools: Iterable[BufferPool]) -> Families:
    """The families about the pools of buffers, which bound a peer's memory."""
    stats = [pool.stats for pool in pools]
    for family, name, text in (
        (gauges, "bound", "Buffers a pool may lend."),
        (gauges, "lent", "Buffers lent now."),
        (gauges, "waiting", "Requests that wait for a buffer now."),
        (counters, "waits", "Requests that waited for a buffer."),
        (counters, "timeouts", "Requests that waited for a buffer and got none in time."),
    ):
        yield family(f"atoll_buffers_{name}", text, ["pool"], {one.name: getattr(one, name) for one in stats})
