"""The rows of accounts as a backup stores them, and which of their fields concern access.

A row is the JSON of a record in `peer.identity.accounts.records`. Bytes are stored as {"$hex": ...}, and optional fields
under "more". A row may be forged, so only `row_name` relies on the types of its values.
"""

import base64
from typing import Any

from peer.services.backup.target.names import key_of

Row = dict[str, Any]
_GIVEN = b"given\0"
_HARMLESS_FIELDS = frozenset(
    (
        *("limits", "seen", "generation", "level", "marking"),
        *("made by", "made for", "made with", "own tenant"),
        *("moving", "shared", "confirmed"),  # they follow from what happens to a link's files
        "lapse from",
    )
)
"""A change of any other field counts as a change of access. So a new field is safe until somebody lists it here."""


def kind_of(directory: str) -> str:
    """Return the kind of an account, such as "user". Its key in the backup is DIGIT/KIND-ID."""
    _, key, _ = key_of(directory)
    return key.partition(b"/")[2].partition(b"-")[0].decode(errors="replace")


def fields_of(row: Row) -> dict[str, Any]:
    """Return the fixed and the optional fields together."""
    more = row.get("more")
    return (more if isinstance(more, dict) else {}) | {name: row[name] for name in row.keys() - {"more"}}


def changed_fields(before: Row, after: Row) -> set[str]:
    """Return the fields that differ, and may change what somebody can do."""
    old, new = fields_of(before), fields_of(after)
    return {name for name in old.keys() | new.keys() if old.get(name) != new.get(name)} - _HARMLESS_FIELDS


def with_optional(row: Row, fields: dict[str, object]) -> Row:
    """Set optional fields. An empty value removes its field."""
    more = {name: value for name, value in ((row["more"] or {}) | fields).items() if value}
    return row | {"more": more or None}


def id_in(value: object) -> str:
    """Return an id in hex. That of the operators' tenant is empty, and an optional field omits it."""
    return str(value.get("$hex")) if isinstance(value, dict) else ""


def has_given_id(key: Row) -> bool:
    """Whether the creator of an access key chose its id. Otherwise it follows from the key's user and number."""
    return bytes.fromhex(id_in(key["number"])).startswith(_GIVEN)


def row_name(row: Row) -> str:
    """Name a link or share by its path, and an access key by its id."""
    if "bucket" in row:
        path = f"{row['bucket']}/{bytes.fromhex(id_in(row['key'])).decode(errors='replace')}"
        return f"a {'share of' if 'to' in fields_of(row) else 'link to'} {path}"
    user, number = (bytes.fromhex(id_in(row[field])) for field in ("user", "number"))
    if has_given_id(row):
        id = number.removeprefix(_GIVEN).decode(errors="replace")
    else:
        id = base64.b32encode(user + number).decode().rstrip("=")
    return f"access key {id} ({row['label']})" if row.get("label") else f"access key {id}"
