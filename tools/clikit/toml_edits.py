"""Changes the TOML files that people also edit by hand, and keeps their comments."""

from __future__ import annotations

from contextlib import suppress

import tomlkit

from atoll.base.documents import BadDocument, parse_toml
from atoll.errors import Invalid


def checked_text(document: tomlkit.TOMLDocument, name: str) -> str:
    """The text of an edited document. Raises Invalid, which names the file `name`, if it would be read differently.

    That happens if tomlkit puts a new table among dotted keys, because the keys after it then belong to that table.
    """
    text = tomlkit.dumps(document)
    with suppress(BadDocument):
        if parse_toml(text, name) == document.unwrap():
            return text
    raise Invalid(f"{name} is laid out in a way that cannot be edited safely; change it by hand")
