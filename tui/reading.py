"""Reads what a peer sends as the records of `peer.base.reports`, and never raises. Pure.

A missing or invalid field becomes None where the record allows that. Otherwise text, lists and records become empty, and a
state becomes "unknown". An invalid number or boolean is left out, never taken as zero: read it with `get`.

If an older peer sends no verdicts, they are computed with the functions that a peer of this version calls.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from sys import float_info
from typing import TYPE_CHECKING, Any, Literal, cast, get_args, get_origin, get_type_hints, is_typeddict

from peer.base.reports import answers, opinions, work

if TYPE_CHECKING:
    from peer.base.reports.records import Cluster, Lookup, RequestsEvent, Ring, RingChange, Views, Workers

Reader = Callable[[Any], Any]
"""Returns the value if it fits its type, or else INVALID."""
INVALID = object()
NOT_FILLED = frozenset(
    {"standing", "summary", "remedies", "tolerance", "advice", "opinion", "kinds", "outlook", "used_bytes"}
)
"""Fields that stay absent if missing: verdicts, which are then computed, and `used_bytes`, which keeps its last value."""


def cluster(data: object, *, paused: bool = False) -> Cluster:
    """`paused`: whether a worker is paused, which an older peer's advice does not say."""
    return answers.with_summary(_read("Cluster", data), paused=paused)


def workers(data: object) -> Workers:
    record: Workers = _read("Workers", data)
    return work.with_states(
        {**record, "workers": [worker for worker in record["workers"] if worker["worker"]]}
    )


def views(data: object) -> Views:
    return opinions.with_opinion(_read("Views", data))


def ring(data: object) -> Ring:
    """The owners are not validated here: there may be 65,536 rows, and `placement.partitions` marks invalid ones."""
    return cast("Ring", _read("Ring", data))


def requests(data: object) -> RequestsEvent:
    return cast("RequestsEvent", _read("RequestsEvent", data))


def lookup(data: object) -> Lookup:
    return cast("Lookup", _read("Lookup", data))


def change(data: object) -> RingChange:
    return cast("RingChange", _read("RingChange", data))


def _read(record: str, data: object) -> Any:
    import msgspec  # the first frame need not wait for it

    from peer.base.reports import records

    kind = getattr(records, record)
    if kind is not records.Ring:
        with suppress(msgspec.ValidationError):
            msgspec.convert(data, kind)  # many times faster, which counts with thousands of workers
            return data
    return _reader(kind)(data if isinstance(data, Mapping) else {})


@cache
def _reader(kind: Any) -> Reader:
    origin, parts = get_origin(kind), get_args(kind)
    if is_typeddict(kind):
        return _record(kind)
    if type(None) in parts:
        inner = _reader(parts[0])
        return lambda value: None if (parsed := inner(value)) is INVALID else parsed
    if origin is list:
        item = _reader(parts[0]) if get_origin(parts[0]) is not list else lambda row: row
        return lambda value: (
            [element for element in map(item, value) if element is not INVALID]
            if isinstance(value, list)
            else INVALID
        )
    if origin is dict:
        item = _reader(parts[1])
        return lambda value: (
            {key: parsed for key, element in value.items() if (parsed := item(element)) is not INVALID}
            if isinstance(value, Mapping)
            else INVALID
        )
    if kind in (int, float):
        return lambda value: (
            kind(value) if type(value) in (int, float) and abs(value) <= float_info.max else INVALID
        )
    plain = str if origin is Literal else kind  # a newer peer may know more words
    return lambda value: value if isinstance(value, plain) else INVALID


def _record(kind: Any) -> Reader:
    """Fields that the record does not have are kept as they are."""
    fields = [
        (name, _reader(hint), _empty(name, hint) if name in kind.__required_keys__ - NOT_FILLED else INVALID)
        for name, hint in get_type_hints(kind).items()
    ]

    def read(value: Any) -> Any:
        if not isinstance(value, Mapping):
            return INVALID
        record = dict(value)
        for name, reader, empty in fields:
            parsed = reader(record.pop(name)) if name in record else INVALID
            if parsed is INVALID and empty is not INVALID:
                parsed = reader(empty)
            if parsed is not INVALID:
                record[name] = parsed
        return record

    return read


def _empty(name: str, kind: Any) -> object:
    if name == "down":
        return True  # a peer counts only if it is known to be up
    if is_typeddict(kind):
        return {}
    if type(None) in get_args(kind):
        return None
    empty: dict[Any, object] = {str: "", Literal: "unknown", list: [], dict: {}}
    return empty.get(get_origin(kind) or kind, INVALID)
