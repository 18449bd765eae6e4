"""How garbage collection finds the attempts and chunks that are named by the records of objects and parts."""

from __future__ import annotations

from peer.objects.bucketkeys import KeyRecord
from peer.objects.heads import Head
from peer.objects.history import NULL_COLUMN, column_of
from peer.objects.layout import names_in_manifest
from peer.objects.parts import PartRecord
from peer.replication.garbage.attempt_state import Naming
from peer.replication.garbage.attempts import place_of
from peer.replication.keys import HISTORY, OBJECT, PART, PREFIX_BYTES, SYSTEM, escaped, unescaped


def attempt_named(row: bytes, payload: bytes) -> bytes:
    """Return the attempt that holds the chunks of the object, part or bucket's key in this row. Raises Corrupt, also
    for an unsettled head."""
    if row[0] == SYSTEM:
        return KeyRecord.decode(payload).attempt
    return PartRecord.decode(payload).attempt if row[0] == PART else Head.decode(payload).holder


def rows_naming(back: bytes, attempt: bytes) -> list[bytes]:
    """Return the rows of history whose versions may hold the chunks of this attempt. `back`: the row to which the
    chunks' references point back. Return [] if that is the row of a part or of a bucket's key."""
    if back[0] == HISTORY:
        return [back]
    if back[0] != OBJECT:
        return []
    prefix = history_prefix(back)
    return [prefix + column_of(place_of(attempt), False), prefix + NULL_COLUMN]


def history_prefix(head_row: bytes) -> bytes:
    """Return the prefix of all rows of history of the key whose head has this row key."""
    return bytes((HISTORY,)) + head_row[1:PREFIX_BYTES] + escaped(head_row[PREFIX_BYTES:])


def first_row(back: bytes) -> bytes:
    """Return the row that garbage collection reads first for the back pointer `back`. That is `back` itself, except for
    a row of history: then it is the head of the same key, as the version may be current (VERSION-8)."""
    if back[0] != HISTORY:
        return back
    key, _ = unescaped(back[PREFIX_BYTES:])
    return bytes((OBJECT,)) + back[1:PREFIX_BYTES] + key


NAMING = Naming(attempt_named, rows_naming, names_in_manifest, first_row)
