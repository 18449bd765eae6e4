"""What requests contain besides their path: JSON bodies, and parameters that are true or false."""

from __future__ import annotations

import json
import re
from datetime import datetime
from typing import Any

from peer.api.context import Call
from peer.errors import Invalid, UnknownArgument
from peer.http.bodies import Body


async def read_body(call: Call, most: int) -> bytes:
    """Return the whole body. Raises Invalid if it has more than `most` bytes, or if the client disconnects or stalls."""
    body = Body(call.request, call.context.transfers)
    data = b""
    try:
        while piece := await body.read():
            data += piece
            if len(data) > most:
                raise Invalid(
                    f"the body is too long; it may have {most} bytes here", code="EntityTooLarge", status=413
                )
    finally:
        body.done()
    return data


async def read_json(call: Call, most: int = 0) -> dict[str, Any]:
    """Return the body, which has to be a JSON object; {} if there is none. Its size is limited to `most` bytes or the
    port's limit for JSON, whichever is larger. Raises Invalid."""
    data = await read_body(call, max(most, call.context.limits.json_bytes))
    if not data.strip():
        return {}
    try:
        parsed = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise Invalid(f"the body is not JSON: {error}", code="MalformedJSON") from None
    if not isinstance(parsed, dict):
        raise Invalid("the body must be a JSON object, as in {}", code="MalformedJSON")
    return parsed


_SURROGATE = re.compile("[\ud800-\udfff]")
"""Half of a surrogate pair, which JSON can contain as \\ud800. No text with it can be stored."""


class Fields:
    """The fields of a JSON object, read one by one. `what` names the object in errors. Reading a field consumes it, so
    a second read finds it missing. A value of the wrong type or form raises Invalid."""

    def __init__(self, fields: dict[str, Any], what: str) -> None:
        self._left = dict(fields)
        self._known: list[str] = []
        self._what = what

    def _take(self, name: str, kind: type, called: str) -> Any:
        """Consume a field, and return its value; None if it is missing or null. Raises Invalid unless its type is
        exactly `kind`. `called`: that type in words, for the error."""
        self._known.append(name)
        value = self._left.pop(name, None)
        if value is not None and type(value) is not kind:
            raise Invalid(
                f"{self._what}: {name} is {called}, not {str(value)[:80]!r}", code="InvalidArgument"
            )
        return value

    def text(self, name: str) -> str | None:
        """A text, None if the field is missing or null."""
        value: str | None = self._take(name, str, "a text")
        if value is not None and not value.isascii() and _SURROGATE.search(value):
            raise Invalid(f"{self._what}: {name} is not valid Unicode", code="InvalidArgument")
        return value

    def number(self, name: str) -> int | None:
        """An integer, None if the field is missing or null."""
        value: int | None = self._take(name, int, "a whole number")
        return value

    def truth(self, name: str) -> bool | None:
        """True or false, None if the field is missing or null."""
        value: bool | None = self._take(name, bool, "true or false")
        return value

    def time_us(self, name: str) -> int | None:
        """Parse a time in ISO 8601, which must have a zone, to microseconds since 1970. Times up to the start of 1970
        give 1. None if the field is missing or null."""
        value = self.text(name)
        if value is None:
            return None
        try:
            time = datetime.fromisoformat(value)
            if time.tzinfo is None:
                raise ValueError
            return max(1, round(time.timestamp() * 1_000_000))
        except (ValueError, OverflowError):
            raise Invalid(
                f"{self._what}: {name} is a time like 2027-01-31T12:00:00Z, not {value[:80]!r}",
                code="InvalidArgument",
            ) from None

    def fields(self, name: str) -> Fields | None:
        """An object, None if the field is missing or null."""
        value = self._take(name, dict, "an object")
        return None if value is None else Fields(value, name)

    def texts(self, name: str) -> dict[str, str] | None:
        """Consume the field and return it as a dict of strings; None if it is missing or null. Raises Invalid for any
        other value."""
        value: dict[str, str] | None = self._take(name, dict, "an object")
        if value is not None and not all(type(one) is str for one in value.values()):
            raise Invalid(f"{self._what}: the values in {name} are texts", code="InvalidArgument")
        return value

    def words(self, name: str, most: int) -> list[str] | None:
        """A list of 1 to `most` texts that are not empty, None if the field is missing or null."""
        value: list[str] | None = self._take(name, list, "a list")
        if value is None:
            return None
        if not 1 <= len(value) <= most or not all(type(one) is str and one for one in value):
            raise Invalid(f"{self._what}: {name} is a list of 1 to {most} texts", code="InvalidArgument")
        if any(not one.isascii() and _SURROGATE.search(one) for one in value):
            raise Invalid(f"{self._what}: {name} is not valid Unicode", code="InvalidArgument")
        return value

    def need(self, name: str) -> str:
        """A text. Raises Invalid if the field is missing or null."""
        if (value := self.text(name)) is None:
            raise Invalid(f"{self._what}: {name} is missing", code="InvalidArgument")
        return value

    def objects(self, name: str, most: int) -> list[Fields] | None:
        """A list of 1 to `most` objects, None if the field is missing or null."""
        value = self._take(name, list, "a list")
        if value is None:
            return None
        if not 1 <= len(value) <= most or not all(type(one) is dict for one in value):
            raise Invalid(f"{self._what}: {name} is a list of 1 to {most} objects", code="InvalidArgument")
        return [Fields(one, f"{name}[{at}]") for at, one in enumerate(value)]

    def end(self) -> None:
        """Raise Invalid if there are fields that were not read."""
        if self._left:
            known, first = ", ".join(self._known), min(self._left)[:80]
            raise UnknownArgument(
                f"{self._what}: unknown field {first!r}; known here: {known}", argument=first
            )


def truth(call: Call, name: str) -> bool:
    """Return a parameter of the query that is true or false; False if it is missing. Raises Invalid."""
    value = call.query.get(name, "false")
    if value not in ("true", "false"):
        raise Invalid(f"{name} is true or false", code="InvalidArgument")
    return value == "true"
