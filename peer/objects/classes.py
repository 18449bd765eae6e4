"""Storage classes. A class is a label of a version: it changes nothing in how the bytes are stored."""

from typing import Final

from peer.base.labels import LABELS
from peer.objects import fields
from peer.objects.fields import More

STANDARD: Final = "STANDARD"


def class_of(more: More | None) -> str:
    """An unknown class, as from a restored backup, counts as STANDARD. So the result never needs escaping."""
    label = fields.CLASS.of(more)
    return label if label and label in LABELS else STANDARD


def labelled(storage_class: str) -> More:
    """Return the optional fields that store this class."""
    return {} if storage_class == STANDARD else {fields.CLASS.name: storage_class}
