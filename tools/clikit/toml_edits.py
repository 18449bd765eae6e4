"""Changes the TOML files that people also edit by hand, and keeps their comments."""

from collections.abc import MutableMapping
from contextlib import suppress
from typing import Any

import tomlkit
from tomlkit.items import Array

from atoll.base.documents import BadDocument, parse_toml
from atoll.errors import Invalid


def assign(table: MutableMapping[str, Any], key: str, value: Any) -> None:
    """Set a value in place, so that its line keeps its position and comment. So do the entries that stay in a list."""
    old = table.get(key)
    if isinstance(old, Array) and isinstance(value, list):
        for index in reversed(range(len(old))):
            if old[index] not in value:
                del old[index]
        for index, entry in enumerate(value):
            if entry not in old:
                old.insert(index, entry)
        try:
            old = parse_toml(f"list = {old.as_string()}", key)["list"]
        except BadDocument:  # tomlkit has put a comma into a comment
            old = None
    if old != value:
        table[key] = value


def checked_text(document: tomlkit.TOMLDocument, name: str) -> str:
    """The text of an edited document. Raises Invalid, which names the file `name`, if it would be read differently.

    That happens if tomlkit puts a new table among dotted keys, because the keys after it then belong to that table.
    """
    text = tomlkit.dumps(document)
    with suppress(BadDocument):
        if parse_toml(text, name) == document.unwrap():
            return text
    raise Invalid(f"{name} is laid out in a way that cannot be edited safely; change it by hand")
