"""The messages between two members over TCP: whole memberships, and the fallback probe.

One request, one reply, both msgpack, over a link that is already encrypted and authenticated:

    [1, cluster id, sender id, kind, content]   a probe or its reply may add: padding, whether to pad the reply alike
    STATE, STATE_REPLY   content = [[record, boot, incarnation, state], ...], the sender's own first
    PROBE                content = the id of the member that should answer
    PROBE_REPLY          content = the id of the member that answers

Wrong bytes raise Malformed, or Stranger if they are from another cluster.
"""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgpack

from gossip.errors import Malformed, Stranger
from gossip.messages import LEFT
from gossip.record import BOOT_MAX, INCARNATION_MAX, Record, decode_record, read_id, read_number

# Enough for 10,000 members (`Config.max_members`) of less than 400 bytes each.
EXCHANGE_BYTES: Final = 4 * 1024 * 1024
STATE, STATE_REPLY, PROBE, PROBE_REPLY = range(1, 5)
_FORMAT: Final = 1


class Entry(NamedTuple):
    """One member, with what the sender believes about it."""

    record: Record
    raw: bytes
    boot: int
    incarnation: int
    state: int


class Content(NamedTuple):
    """A decoded request or reply. The two state kinds have `entries`, the two probe kinds `member`."""

    sender: str
    kind: int
    entries: list[Entry]
    member: str
    reply_padding: int = 0


def encode_state(
    cluster_id: str, sender: str, kind: int, entries: Iterable[tuple[bytes, int, int, int]]
) -> bytes:
    """Encode a membership; `kind` is STATE or STATE_REPLY. The entries are (encoded record, boot, incarnation,
    state)."""
    return bytes(msgpack.packb((_FORMAT, cluster_id, bytes.fromhex(sender), kind, list(entries))))


def encode_probe(
    cluster_id: str, sender: str, kind: int, member: str, padding: int = 0, *, echo: bool = False
) -> bytes:
    """Encode a probe or its reply. If `kind` is PROBE, `member` is the id of the member that should answer; if it is
    PROBE_REPLY, of the one that answers. `padding` bytes are added, and with `echo` as many to the reply."""
    fields = (_FORMAT, cluster_id, bytes.fromhex(sender), kind, bytes.fromhex(member))
    return bytes(msgpack.packb((*fields, bytes(padding), echo) if padding else fields))


def decode(cluster_id: str, payload: bytes) -> Content:
    """Decode a request or a reply. Raises Malformed, or Stranger if it names another cluster than `cluster_id`."""
    if len(payload) > EXCHANGE_BYTES:
        raise Malformed(f"an exchange has {len(payload)} bytes; at most {EXCHANGE_BYTES} are allowed")
    try:
        parts = msgpack.unpackb(payload, use_list=False)
    except (ValueError, TypeError, OverflowError) as error:
        raise Malformed(f"not msgpack: {error}") from None
    if type(parts) is not tuple or len(parts) < 5 or parts[0] != _FORMAT:
        raise Malformed("not an exchange of format 1")
    cluster, sender, kind, content = parts[1:5]
    if cluster != cluster_id:
        raise Stranger("the sender is a member of another cluster")
    if type(kind) is not int:
        raise Malformed("an exchange without a kind")
    if kind in (STATE, STATE_REPLY):
        if type(content) is not tuple:
            raise Malformed("a membership must be an array")
        return Content(read_id(sender), kind, [_entry(fields) for fields in content], "")
    if kind in (PROBE, PROBE_REPLY):
        is_echoed = len(parts) > 6 and type(parts[5]) is bytes and parts[6] is True
        return Content(read_id(sender), kind, [], read_id(content), len(parts[5]) if is_echoed else 0)
    raise Malformed(f"an exchange of unknown kind {kind}")


def _entry(fields: Any) -> Entry:
    """Decode one entry of a membership: (encoded record, boot, incarnation, state). Raises Malformed."""
    if type(fields) is not tuple or len(fields) < 4 or type(fields[0]) is not bytes:
        raise Malformed("a member must be an array of at least four fields")
    raw, boot, incarnation, state = fields[:4]
    numbers = (
        read_number(boot, BOOT_MAX),
        read_number(incarnation, INCARNATION_MAX),
        read_number(state, LEFT),
    )
    return Entry(decode_record(raw), raw, *numbers)
