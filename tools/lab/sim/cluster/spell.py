"""Messages between replicas in words, for the lines of a story."""

from typing import Any

from peer.replication import messages as m
from peer.replication.ballot import BALLOT_BYTES, counter_of
from peer.replication.keys import PREFIX_BYTES
from peer.replication.value import payload_of

REFUSALS = {
    m.CONFLICT: "conflict refused",
    m.STALE: "stale epoch refused",
    m.NOT_OWNER: "non-owner refused",
    m.GATE_REFUSED: "gate refused",
    m.IS_FULL: "full disk refused",
    m.ABSTAIN: "abstained",
    m.FENCED: "fenced",
    m.BUSY: "overload refused",
    m.READ_ONLY: "read-only disk refused",
}
READS = (m.READ, m.BALLOT, m.PREPARE)

_REQUESTS = {
    m.PREPARE: "prepare",
    m.ACCEPT: "accept",
    m.READ: "read",
    m.BALLOT: "ballot",
    m.SCAN: "scan",
    m.SEEK: "seek",
    m.EPOCH_PREPARE: "epoch prepare",
    m.EPOCH_ACCEPT: "epoch accept",
    m.EPOCH_RELEASE: "epoch release",
    m.EPOCH_DECIDED: "epoch decided",
    m.EPOCH_GET: "epoch get",
    m.BOOTS: "boots",
}


def request(message: list[Any]) -> str:
    """A request in words: its kind. A request on one register also shows its key, and any ballot and value."""
    op = message[0]
    text = _REQUESTS.get(op, f"operation {op}")
    if op in (*READS, m.ACCEPT):
        key = message[2][PREFIX_BYTES:]
        text += f" {key.decode(errors='replace')}" if key else f" gate {message[2].hex()}"
    if op in (m.PREPARE, m.ACCEPT):
        text += f" at {ballot(message[3])}"
    if op == m.ACCEPT:
        text += f" := {_value(message[4])}"
    return text


def reply(answer: Any) -> str:
    """An answer in words: its status, then any ballot, value or text in the next two fields. For an error, its message."""
    if isinstance(answer, Exception):
        return str(answer)
    words = [REFUSALS.get(answer[0], "ok" if answer[0] == m.OK else f"status {answer[0]}")]
    for part in answer[1:3]:
        if isinstance(part, bytes):
            words.append(ballot(part) if len(part) in (0, BALLOT_BYTES) else _value(part))
        elif isinstance(part, str):
            words.append(f"({part})")
    return " ".join(words)


def ballot(data: bytes) -> str:
    """A ballot in short: the last ten digits of its counter, the first digits of the proposer's id, and its boot. "-"
    for an empty ballot."""
    return (
        f"{counter_of(data) % 10**10}/{data[8:10].hex()}.{int.from_bytes(data[16:], 'big')}" if data else "-"
    )


def _value(value: bytes) -> str:
    """The payload of a register's value as text; "nothing" for a tombstone or a register never written."""
    payload = payload_of(value)
    return "nothing" if payload is None else payload.decode(errors="replace")
