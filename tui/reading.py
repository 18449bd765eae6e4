"""Reads what a peer sends as the records of `peer.base.reports`, and never raises. Pure.

A missing or invalid field becomes None where the record allows that. Otherwise text, lists and records become empty, and a
state becomes "unknown". An invalid number or boolean is left out, never taken as zero: read it with `get`.
"""

from contextlib import suppress
from functools import cache
from math import isfinite
from typing import TYPE_CHECKING, Any, Literal, cast, get_args, get_origin, get_type_hints, is_typeddict

from peer.base.reports.beliefs import no_opinion

if TYPE_CHECKING:
    from peer.base.reports.records import (
        Cluster,
        Lookup,
        RequestsEvent,
        Ring,
        RingChange,
        Views,
        Worker,
        Workers,
    )

_fields_of = cache(get_type_hints)
INVALID = object()
NOT_FILLED = frozenset({"used_bytes"})
"""Fields that stay absent if missing, so that they keep their last value."""


def cluster(data: object) -> Cluster:
    return cast("Cluster", _read("Cluster", data))


def workers(data: object) -> Workers:
    record: Workers = _read("Workers", data)
    unknown = _read("WorkStanding", {})
    named: list[Worker] = [
        {"standing": unknown, **worker} for worker in record["workers"] if worker["worker"]
    ]
    return {**record, "workers": named}


def views(data: object) -> Views:
    return cast("Views", _read("Views", data))


def ring(data: object) -> Ring:
    """Invalid rows of owners are kept: `placement.partitions` marks them."""
    return cast("Ring", _read("Ring", data))


def requests(data: object) -> RequestsEvent:
    return cast("RequestsEvent", _read("RequestsEvent", data))


def lookup(data: object) -> Lookup:
    return cast("Lookup", _read("Lookup", data))


def change(data: object) -> RingChange:
    record: RingChange = _read("RingChange", data)
    return {"outlook": _read("Outlook", {}), **record}


def _read(record: str, data: object) -> Any:
    from peer.base.reports import records  # the first frame need not wait for it

    return _repaired(data if isinstance(data, dict) else {}, getattr(records, record))


def _repaired(value: Any, kind: Any) -> Any:
    """The value if it has this type; else what can be used of it, or INVALID."""
    import msgspec

    with suppress(msgspec.ValidationError):
        msgspec.convert(value, kind)
        return value  # the converted one lacks the fields that only a newer peer knows
    origin, parts = get_origin(kind), get_args(kind)
    if type(None) in parts:
        return None if (inner := _repaired(value, parts[0])) is INVALID else inner
    match value:
        case dict() if is_typeddict(kind):
            return _repaired_record(value, kind)
        case dict() if origin is dict:
            items = {key: _repaired(item, parts[1]) for key, item in value.items()}
            return {key: item for key, item in items.items() if item is not INVALID}
        case list() if origin is list:
            if get_origin(parts[0]) is list:
                return value  # the rows of a table must keep their positions
            return [usable for item in value if (usable := _repaired(item, parts[0])) is not INVALID]
        case str() if origin is Literal:
            return value  # a newer peer may know more words
        case float() if kind is int and isfinite(value):
            return int(value)
    return INVALID


def _repaired_record(value: dict[str, Any], kind: Any) -> dict[str, Any]:
    record = dict(value)
    for name, hint in _fields_of(kind).items():
        field = _repaired(record.pop(name), hint) if name in record else INVALID
        if field is INVALID and name in kind.__required_keys__ and name not in NOT_FILLED:
            field = _empty(name, hint)
        if field is not INVALID:
            record[name] = field
    return record


def _empty(name: str, kind: Any) -> object:
    if name == "down":
        return True  # a peer counts only if it is known to be up
    if name == "word":
        return "unknown"
    if name == "opinion":
        return no_opinion()  # the page always needs a sentence, also before the first answer
    if is_typeddict(kind):
        return _repaired_record({}, kind)
    if type(None) in get_args(kind):
        return None
    empty: dict[Any, object] = {str: "", Literal: "unknown", list: [], dict: {}}
    return empty.get(get_origin(kind) or kind, INVALID)
