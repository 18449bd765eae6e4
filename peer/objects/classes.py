"""Storage classes. A class is a label of a version: it changes nothing in how the bytes are stored."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from peer.base.labels import LABELS

CLASS: Final = "class"
"""The optional field of a head, or of an upload in parts, that holds one of LABELS."""
STANDARD: Final = "STANDARD"


def class_of(more: Mapping[str, Any] | None) -> str:
    """The class in the optional fields of a head or upload. It needs no escapes: an unknown one, which a restored
    backup may have brought, counts as STANDARD."""
    return more[CLASS] if more and CLASS in more and more[CLASS] in LABELS else STANDARD


def labelled(storage_class: str) -> dict[str, Any]:
    """The optional fields that hold a class; none for STANDARD."""
    return {} if storage_class == STANDARD else {CLASS: storage_class}
