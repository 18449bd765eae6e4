"""Compares a target with the snapshot that a restore has noted in the cluster. `peer.backup.takeover` decides."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from peer.backup.takeover import Change, RestoreState, change_between, is_restored
from peer.backup.takeover_text import WARNINGS, require_takeover
from peer.backup.target.marks import Marks
from peer.backup.target.names import BUCKETS, prefix_of
from peer.backup.target.records import Described
from peer.backup.target.snapshots import Snapshot, take_snapshot
from peer.client.sync import Client
from tools.restoring.grants import narrowed
from tools.restoring.plan import Plan
from tools.restoring.source import Source, spool_folder


class Noted(NamedTuple):
    """What a cluster knows of the backup at a target."""

    state: RestoreState | None
    is_writer: bool = False
    is_known: bool = True
    """False for a peer before 0.25.0, which does not say."""


def check_takeover(source: Source, client: Client) -> str:
    """Raise Conflict if the cluster must not take the opened target over. Otherwise return a warning, or "". It changes
    nothing, and lists the whole target."""
    noted = read_noted(source, client)
    if noted.is_writer:
        return ""
    if not noted.is_known:
        return WARNINGS[Change.NOT_NOTED]
    earlier = noted.state.snapshot if noted.state and is_restored(noted.state) else None
    change = change_between(earlier, snapshot_of(source, earlier)) if earlier else Change.NOT_NOTED
    return require_takeover(noted.state, change, str(source.address))


def read_noted(source: Source, client: Client) -> Noted:
    marks = source.read(Marks.read)
    (outcome,) = client.restore_step("end", [], dry=True, note={"backup": marks.marker.id})
    return Noted(
        msgspec.convert(outcome.restore, RestoreState | None),
        is_writer=marks.writer is not None and marks.writer.cluster == outcome.cluster,
        is_known=bool(outcome.cluster),
    )


def snapshot_of(source: Source, earlier: Snapshot | None = None) -> Snapshot:
    return source.read(lambda store: take_snapshot(store, spool_folder(), earlier))


def has_all_buckets(plan: Plan) -> bool:
    """Whether the plan, which is older than the snapshot, still has each bucket with its present settings."""
    planned = [part.bucket for part in plan.parts if isinstance(part.bucket, Described)]
    states = {(bucket.key, bucket.state["created_us"]): bucket.state for bucket in planned}
    records = [record for one in plan.source.folders(prefix_of(BUCKETS)) for record in one.at(plan.at_us)]
    for bucket in plan.source.describe(records):
        if isinstance(bucket, Described):
            state = states.get((bucket.key, bucket.state["created_us"]))
            # `LateGrants` may have narrowed the planned rights.
            if not state or state != bucket.state | {
                "rights": narrowed(bucket.state["rights"], state["rights"])
            }:
                return False
    return True
