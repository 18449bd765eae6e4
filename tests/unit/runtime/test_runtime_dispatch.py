"""Messages from other peers: each is decoded, or refused without any change. An exception in a handler is reported as this
peer's own failure."""

import copy
from typing import Any

import msgpack
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from atoll.errors import AtollError, ProtocolError
from peer.replication import messages as m
from peer.replication.env import Reply
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.registers.shard_gates import OPEN, gate_payload
from peer.replication.value import wrap
from peer.runtime.dispatch import answer
from peer.runtime.realenv import LoopEnv
from tests.support.bare_parts import bare_naming, bare_storage
from tests.support.effort import examples
from tests.support.replication.chunks import Store
from tests.support.replication.world import (
    KEY,
    OP_ID,
    POWER,
    SPACE,
    STRANGER,
    Peer,
    SimPeers,
    ballot_at,
    member,
    ring_of,
    simulate,
)

NAME, ATTEMPT, ID = b"n" * 32, b"a" * 20, member(2).id
CHUNK = b"\0\1" + NAME
GATE = gate_key_of(Space(OBJECT, b"testing!", 1, POWER).row_key(b""))
BALLOT = ballot_at(1)
FIELDS = ["3" * 16, "p3", "host", 1, 2, 3, "zone", 10]
EPOCH = ring_of(member(1)).encode()
VALID: dict[int, list[Any]] = {
    m.PREPARE: [1, KEY, BALLOT, -1, False],
    m.ACCEPT: [1, KEY, BALLOT, wrap(b"v", b"", OP_ID), None, -1],
    m.READ: [1, KEY, -1, True],
    m.BALLOT: [1, KEY, -1],
    m.TICKET: [0, KEY, bytes(range(20)), False],
    m.SEEK: [1, [SPACE.prefix(0)], 1, b"", b"", 10, 10, -1, 0, b"/", False, True],
    m.SCAN: [1, [SPACE.prefix(0)], b"", b"", 10, -1, 0],
    m.EPOCH_PREPARE: [1, BALLOT, False],
    m.EPOCH_ACCEPT: [1, BALLOT, EPOCH],
    m.EPOCH_RELEASE: [1, BALLOT],
    m.EPOCH_DECIDED: [0, EPOCH],
    m.EPOCH_GET: [0],
    m.JOIN: [0, 1, FIELDS, "", False],
    m.FOUNDING: [0, 7, EPOCH],
    m.MERGED: [1, [ID]],
    m.BOOTS: [0, [[ID, 1, 2, 3]], 0, [[1, 3]]],
    m.LINEAGES: [0, True],
    m.ADD_REF: [1, NAME, ATTEMPT, KEY],
    m.STORE_CHUNK: [1, NAME, ATTEMPT, KEY, b"bytes", ID, True],
    m.CONFIRM: [1, [[NAME, ATTEMPT]]],
    m.ADD_REFS: [1, [NAME], ATTEMPT, KEY],
    m.ADD_FRAGMENT_REFS: [1, [[4, 5, NAME, ATTEMPT, KEY]]],
    m.LOCATE: [1, NAME],
    m.READ_RANGE: [1, NAME, 3, 5],
    m.WAKE: [0, True],
    m.CODED: [1, [NAME]],
    m.COPY_DIGESTS: [1, 0, [3]],
    m.COPY_LEAVES: [1, 0, 3],
    m.COPY_LIST: [1, 0, 3, [1, 2], b""],
    m.COPY_FETCH: [1, 0, [KEY]],
    m.COPY_MARKS: [1, ID],
    m.HINTS_KEPT: [0, ID],
    m.HINTS: [1, ID, b"", 10],
    m.HINTED: [1, ID, [[b"\1" + KEY, BALLOT]]],
    m.HINT_KEEP: [1, ID, [[b"\1" + KEY, BALLOT]]],
    m.REPAIR: [1, NAME, ID],
    m.NAMED: [1, [[KEY, ATTEMPT]]],
    m.ATTEMPTS: [1, [ATTEMPT]],
    m.OPEN_ATTEMPTS: [0],
    m.DROP: [1, [CHUNK + ATTEMPT]],
    m.REFERENCES: [1, [CHUNK]],
    m.HELD: [1, [[CHUNK, [ATTEMPT]]]],
    m.AUDIT: [1, [CHUNK + ATTEMPT]],
    m.PURGE_PROMISE: [1, [3], BALLOT],
    m.PURGE: [1, [[3, BALLOT]]],
    m.FLOORS: [1, [3]],
    m.USAGE: [1, [b"bucket 1"], [b"taccount"], [ID], [], False],
    m.BACKUP_PULL: [1, 7, 500, "1798298891000000 0 af1349b9f5f9a1a6", 1798298895000000],
    m.BACKUP_SYNC: [
        1,
        "usb",
        b"s" * 16,
        7,
        0,
        0,
        [[1, "photos", b"a.jpg", False, 0, [], [[KEY, BALLOT]]]],
        [1],
    ],
    m.BACKUP_WAKE: [0, True, False],
    m.BACKUP_SET: [1, "usb", b"\x80"],
    m.INFO: [0],
    m.KEYS: [0],
    m.METRICS: [0],
    m.CLOCK: [0, True],
    m.WORKERS: [0, "pause", ["scrub"], 0],
    m.KEY_USE: [0, [KEY]],
    m.RATE: [0, 1, 1_000_000],
    m.HOLDS: [0, [NAME]],
    m.LOG: [0, 0, 0, 10],
    m.TRACE: [0, True, "0a1b2c3d", 7, 100, "photos", "ann", ""],
    m.HISTORY: [0, 178_000_000],
}
"""The fields of every operation, as the released version sends them."""

scalars = st.one_of(
    st.none(), st.booleans(), st.integers(-(2**63), 2**64 - 1), st.integers(-2, 9), st.floats(allow_nan=False),
    st.text(max_size=20), st.binary(max_size=60), st.sampled_from([KEY, GATE, BALLOT, NAME, CHUNK, ID, EPOCH, b"", ""]),
)  # fmt: skip
values = st.recursive(
    scalars,
    lambda inner: st.one_of(
        st.lists(inner, max_size=4), st.dictionaries(st.text(max_size=3), inner, max_size=2)
    ),
    max_leaves=8,
)


@st.composite
def nearly_right(draw: st.DrawFn) -> list[Any]:
    """A valid message with some fields changed, missing or added."""
    operation = draw(st.sampled_from(sorted(VALID)))
    fields = copy.deepcopy(VALID[operation])
    for at in draw(st.sets(st.integers(0, len(fields) - 1), max_size=2)):
        fields[at] = draw(values)
    fields += draw(st.lists(values, max_size=1))
    return [operation, *fields[: draw(st.integers(0, len(fields)) | st.just(len(fields)))]]


def test_every_operation_is_decoded_as_it_was_released() -> None:
    """Goal: every message of the released version decodes to a record with the same values, and the present version sends
    the same fields."""
    assert VALID.keys() == m.RECORDS.keys()
    for operation, fields in VALID.items():
        record = m.decode([operation, *fields])
        assert type(record) is m.RECORDS[operation]
        assert m.own((operation, *fields)) == record
        if operation != m.JOIN:
            told = msgpack.unpackb(msgpack.packb(record), strict_map_key=False)
            assert told[: 1 + len(fields)] == [operation, *fields]


@settings(max_examples=examples(300), deadline=None)
@given(st.one_of(values, nearly_right()))
def test_any_value_is_decoded_or_refused(value: Any) -> None:
    """Goal: any value either decodes or raises ProtocolError. The fast decoder agrees with the full check."""
    message = value if isinstance(value, list) else [value]
    try:
        record = m.decode(message)
    except ProtocolError as error:
        known = message and type(message[0]) is int and message[0] in m.RECORDS
        assert not known or str(error).startswith(m.NAMES[message[0]] + ":")
    else:
        assert m.DECODERS[message[0]]._checked(message[1:]) == record


@pytest.mark.parametrize(
    ("message", "why"),
    [
        ([m.PREPARE, 1, KEY, BALLOT[1:], -1, False], "PREPARE: expected 20 bytes in the field 'ballot'"),
        ([m.READ, 1, KEY, -1], "READ: the field 'want_side' is missing"),
        ([m.READ, 1, KEY, -1, False, 7], "READ: 5 fields, but this version knows 4"),
        ([m.HELD, 1, [[CHUNK, [7]]]], "HELD: expected 0 to 4096 bytes in the field 'chunks'"),
        ([m.EPOCH_DECIDED, 0, b"?"], "EPOCH_DECIDED: expected an epoch"),
        ([199], "operation 199 is not implemented by this version"),
        ([True], "a message is an array that begins with an operation"),
    ],
)  # fmt: skip
def test_a_refusal_names_operation_and_field(message: list[Any], why: str) -> None:
    with pytest.raises(ProtocolError) as refused:
        m.decode(message)
    assert str(refused.value).startswith(why)


def serve_all(peer: Peer) -> None:
    """Have this peer also answer messages about chunks and healing."""
    store = Store(peer)
    files: Any = store.files
    storage = bare_storage(peer.rows, files, store.pool)
    Healing(
        peer.replica,
        store.chunks,
        storage,
        bare_naming(lambda row, payload: payload),
        peer.replica.may_be_alive,
        lambda why: None,
        HealingOptions(),
        host_of=lambda member: "",
    )


def test_an_accept_with_a_malformed_gate_value_is_refused() -> None:
    """Goal: an accept with malformed bytes for a gate is refused, and the gate's register stays usable."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        for payload in (b"\xc1", b"\x07", b"\x93\1\2\3", b""):
            reply = await a.ask(m.ACCEPT, GATE, ballot_at(2), wrap(payload, b"", OP_ID), None, -1)
            assert isinstance(reply, ProtocolError)
        await a.plant(gate_payload(OPEN, 1), ballot_at(1), GATE)

    simulate(scenario, 1)


@settings(max_examples=examples(60), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(nearly_right(), min_size=5, max_size=20))
def test_no_message_makes_a_handler_fail(sent: list[list[Any]]) -> None:
    """Goal: no message that decodes makes a handler fail, which would end the simulation. A refused message changes
    nothing."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        serve_all(a)
        await a.plant(gate_payload(OPEN, 1), ballot_at(1), GATE)
        for message in sent:
            before = copy.deepcopy(a.disk.tables)
            replies: list[Any] = []
            answer(a.replica, STRANGER, message, replies.append)
            if replies and not isinstance(replies[0], AtollError) and replies[0][1:2] == ("ProtocolError",):
                assert a.disk.tables == before
            await a.env.sleep(0.1)
        assert a.replica.epochs.current is not None

    simulate(scenario, 1)


@pytest.mark.parametrize("own", [False, True], ids=["another peer", "this peer"])
def test_an_exception_in_a_handler_is_reported_as_an_internal_error(own: bool) -> None:
    """Goal: a TypeError in a handler is reported as an internal error of this peer, not as a malformed message."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        def broken(message: m.Repair, reply: Reply) -> None:
            raise TypeError("a library has changed")

        a.env.failed = LoopEnv.failed.__get__(a.env)  # type: ignore[method-assign]
        a.replica.serve(m.Repair, broken)
        replies: list[Any] = []
        message = (m.REPAIR, a.replica.tag, NAME, ID)
        if own:
            a.replica.send(a.id, message, 1.0, replies.append)
        else:
            answer(a.replica, STRANGER, list(message), replies.append)
        (error,) = replies
        assert isinstance(error, AtollError) and error.code == "InternalError"
        assert "had an internal error (TypeError at peer/replication/replica.py:" in str(error)

    simulate(scenario, 1)
