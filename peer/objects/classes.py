"""Storage classes. A class is a label of a version: it changes nothing in how the bytes are stored."""

from __future__ import annotations

from typing import Final

from peer.base.labels import LABELS
from peer.objects import fields
from peer.objects.fields import More

CLASS: Final = fields.CLASS.name  # released name
STANDARD: Final = "STANDARD"


def class_of(more: More | None) -> str:
    """The class in the optional fields of a head or upload. It needs no escapes: an unknown one, which a restored
    backup may have brought, counts as STANDARD."""
    label = fields.CLASS.of(more)
    return label if label and label in LABELS else STANDARD


def labelled(storage_class: str) -> More:
    """The optional fields that hold a class; none for STANDARD."""
    return {} if storage_class == STANDARD else {fields.CLASS.name: storage_class}
