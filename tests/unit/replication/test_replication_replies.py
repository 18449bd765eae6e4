"""The records of replies are on the wire what version 0.17.0 sends and reads."""

import copy
from typing import Any

import msgpack
import pytest

from peer.replication import messages as m
from peer.replication.record import Record
from peer.services.backup.worker import OrderDone, OrderFailed, OrderLarger

RELEASED: dict[type[Record], tuple[str, str, str]] = {
    m.Ack: ("00", "", ""),
    m.Items: ("00", "items", ""),
    m.PrepareOk: ("00", "ballot value side disk_full purge_floor", ""),
    m.ReadOk: ("00", "ballot value side", "replaced"),
    m.BallotOk: ("00", "ballot", ""),
    m.ShardRows: ("", "truncated last rows", "digest"),
    m.ShardDigest: ("", "truncated last digest", ""),
    m.SeekOk: ("00", "entries rows bound", "tombstones"),
    m.EpochPrepareOk: ("00", "ballot epoch holds_rows", ""),
    m.EpochOk: ("00", "epoch", ""),
    m.FoundingOk: ("00", "epoch", "offer"),
    m.MergedOk: ("00", "left", "misplaced"),
    m.PartOk: ("00", "length sum", ""),
    m.RangeOk: ("00", "length data", ""),
    m.ConfirmOk: ("00", "durable disk_full", ""),
    m.RateOk: ("00", "version", ""),
    m.WakeOk: ("00", "waking", ""),
    m.CopyLeavesOk: ("00", "leaves", ""),
    m.CopyListOk: ("00", "versions next_key", ""),
    m.HintsOk: ("00", "hints kept", ""),
    m.AuditOk: ("00", "token backs", ""),
    m.UsageOk: ("00", "held reserved may_lack_rows others_behind", ""),
    m.InfoOk: ("00", "report", "about"),
    m.KeyUseOk: ("00", "days began_us gap_us", ""),
    m.TraceOk: ("00", "series newest dropped lines", ""),
    m.KeysOk: ("00", "in_use top is_settled problem", ""),
    m.ClockOk: ("00", "own_us trusted_us is_set_back misdated", ""),
    m.BackupPullOk: ("00", "entries journal number end", ""),
    m.BackupSetOk: ("00", "http_status code text", ""),
    m.Conflict: ("01", "ballot", ""),
    m.Queued: ("0c", "ballot", ""),
    m.Stale: ("02", "tag", ""),
    m.NotOwner: ("03", "", ""),
    m.ShardGateRefusal: ("04", "state generation", ""),
    m.Abstain: ("06", "reason", ""),
    m.Fenced: ("07", "", ""),
    m.Missing: ("08", "", ""),
    m.Failed: ("09", "code text", ""),
    m.NoRoom: ("", "cause", "for_good"),
    OrderDone: ("02", "wrote settled", "listed witnesses changed_us"),
    OrderLarger: ("03", "lane", ""),
    OrderFailed: ("04", "cause text", "in_doubt"),
}
"""The first element in hex, the fields that are always sent, and those that may follow."""


def test_every_reply_is_pinned() -> None:
    assert {*m.OK_REPLIES.values(), *m.Refusal.__subclasses__()} <= RELEASED.keys()


@pytest.mark.parametrize("kind", RELEASED)
def test_a_reply_has_the_released_bytes(kind: Any) -> None:
    code, always, optional = RELEASED[kind]
    for names in (always.split(), f"{always} {optional}".split()):
        fields = {name: 100 + at for at, name in enumerate(names)}
        elements = bytes.fromhex(code) + bytes(fields.values())  # msgpack packs each as one byte
        wire = bytes([0x90 + len(elements)]) + elements
        assert msgpack.packb(kind(**fields)) == wire
        of_newer_peer = kind.of([*msgpack.unpackb(wire), "unknown"])
        assert {name: getattr(of_newer_peer, name) for name in names} == fields


def test_only_defaults_at_the_end_are_left_out() -> None:
    assert m.ReadOk(b"b", b"v", None, None) == (0, b"b", b"v", None)
    assert m.Scan(1, [], b"", b"", 9, -1, 0, walk=0) == (5, 1, [], b"", b"", 9, -1, 0)
    assert m.MergedOk(3, 0) == (0, 3, 0)
    assert m.NoRoom(m.IS_FULL, False) == (5, False)
    assert copy.copy(m.ClockOk(7, None, False, ())) == (0, 7, None, False, ())


def test_fields_that_were_left_out_have_their_defaults() -> None:
    reply = m.Info.reply_in([0, {}])
    assert isinstance(reply, m.InfoOk) and (reply.about, reply.delta) == ("", b"")


def test_a_pull_of_0_36_is_understood_despite_its_further_field() -> None:
    pull = m.BackupPull(1, 2, 3, "scope", 4)
    assert m.decode([*pull, True]) == pull


@pytest.mark.parametrize("status", [99, "?", [], None])
def test_an_unknown_status_is_a_refusal(status: object) -> None:
    reply = m.Read.reply_in([status, "why"])
    assert type(reply) is m.Refusal and reply.status == status
