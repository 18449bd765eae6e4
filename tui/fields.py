"""Reads the API's JSON, in which every field may be missing or of the wrong type. Pure.

What cannot be read becomes None (unknown) or empty, never zero.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import isfinite
from typing import Any

Json = Mapping[str, Any]


def as_mapping(value: object) -> Json:
    """The value if it is a mapping, else an empty one."""
    return value if isinstance(value, Mapping) else {}


def as_list(value: object) -> Sequence[Any]:
    """The value if it is a list or tuple, else an empty tuple."""
    return value if isinstance(value, (list, tuple)) else ()


def as_mappings(value: object) -> list[Json]:
    """The mappings in a list. Other entries are left out."""
    return [entry for entry in as_list(value) if isinstance(entry, Mapping)]


def as_float(value: object) -> float | None:
    """The value as a float if it is a finite number, else None. A bool is no number."""
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        return None
    try:
        return float(value) if isfinite(value) else None
    except OverflowError:  # an integer beyond the range of float
        return None


def as_int(value: object) -> int | None:
    """The value without its fraction if it is a finite number, else None."""
    number = as_float(value)
    return None if number is None else int(number)


def as_bool(value: object) -> bool | None:
    """The value if it is a bool, else None. Nothing is converted."""
    return value if isinstance(value, bool) else None


def as_epoch(value: object) -> tuple[int, int] | None:
    """The (generation, number) of an epoch; None if the value is not two numbers."""
    if len(pair := as_list(value)) != 2:
        return None
    generation, number = map(as_int, pair)
    return None if generation is None or number is None else (generation, number)


def as_line(value: object) -> str:
    """The value as text, with each run of white space as one blank, as line ends would move the lines below. "" for
    None, 0 and other false values. Other control characters stay (see `clean`)."""
    return " ".join(str(value or "").split())
