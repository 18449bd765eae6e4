"""What requests contain besides their path: JSON bodies and the query, converted to the types of their routes."""

from __future__ import annotations

import inspect
import re
from contextlib import suppress
from datetime import datetime
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType, structs
from msgspec import inspect as types

from peer.api.context import Call
from peer.base.documents import parse_json
from peer.errors import Invalid, UnknownArgument, invalid_argument
from peer.http.bodies import Body
from peer.http.urls import parse_int


async def read_body(call: Call, most: int) -> bytes:
    """Return the whole body. Raises Invalid if it has more than `most` bytes, or if the client disconnects or stalls."""
    data = bytearray()
    with Body(call.request, call.context.transfers) as body:
        while piece := await body.read():
            data += piece
            if len(data) > most:
                raise Invalid(
                    f"the body is too long; it may have {most} bytes here", code="EntityTooLarge", status=413
                )
    return bytes(data)


async def read_json(call: Call, most: int = 0) -> dict[str, Any]:
    """Return the body, which has to be a JSON object; {} if there is none. Its size is limited to `most` bytes or the
    port's limit for JSON, whichever is larger. Raises Invalid."""
    data = await call.read_once(lambda: read_body(call, max(most, call.context.limits.json_bytes)))
    if not data.strip():
        return {}
    parsed = parse_json(data, "the body")
    if not isinstance(parsed, dict):
        raise Invalid("the body must be a JSON object, as in {}", code="MalformedJSON")
    return parsed


_SURROGATE = re.compile("[\ud800-\udfff]")
"""Half of a surrogate pair, which JSON can contain as \\ud800. No text with it can be stored."""


class Nothing(Struct):
    """A body without fields; it may be left out."""


def decode(value: Any, kind: Any, what: str, name: str = "") -> Any:
    """Convert parsed JSON to the type `kind`. `what` names the object in errors, and `name` its field.

    Structs refuse unknown fields, and take null as a missing field unless its default is UNSET. They are walked here
    because msgspec's errors name neither the known fields nor the wrong value. A whole body may be a union of Structs:
    it is the first one whose first field is given, or else the last.

    A list of Structs needs a `max_length`, which is checked before the walk. `extra={"too_long": CODE}` is its error code.
    """
    inner, notes = bare(kind)
    if isinstance(inner, type) and issubclass(inner, Struct):
        return _struct(_convert(value, dict, what, name), inner, name or what)
    origin, parts = get_origin(inner), get_args(inner)
    if origin is UnionType and not name and all(map(_has_struct, parts)):
        for one in parts[:-1]:
            if value.get(first := next(iter(_fields(one)))) is not None:
                return decode(value, one, what)
            value = {key: given for key, given in value.items() if key != first}
        return decode(value, parts[-1], what)
    if origin is list and _has_struct(parts[0]):
        items = _convert(value, Annotated[list[dict[str, Any]], Meta(), *notes], what, name)
        return [decode(one, parts[0], f"{name}[{at}]") for at, one in enumerate(items)]
    if origin is dict and _has_struct(parts[1]):
        return {
            key: decode(one, parts[1], name, key[:80])
            for key, one in _convert(value, dict, what, name).items()
        }
    for text in value if type(value) is list else (value,):
        if type(text) is str and not text.isascii() and _SURROGATE.search(text):
            raise invalid_argument(f"{what}: {name} is not valid Unicode")
    return _convert(value, kind, what, name)


def _struct(given: dict[str, Any], kind: type[Struct], what: str) -> Struct:
    fields = _fields(kind)
    found = {}
    for name, field in fields.items():
        if (value := given.get(name)) is not None:
            found[field.name] = decode(value, field.type, what, name)
        elif field.required:
            raise invalid_argument(f"{what}: {name} is missing")
        elif name in given and field.default is UNSET and NoneType in get_args(field.type):
            found[field.name] = None
    if unknown := given.keys() - fields.keys():
        known, first = ", ".join(fields) or "none", min(unknown)[:80]
        raise UnknownArgument(f"{what}: unknown field {first!r}; known here: {known}", argument=first)
    return kind(**found)


@cache
def _fields(kind: type[Struct]) -> dict[str, structs.FieldInfo]:
    return {field.encode_name: field for field in structs.fields(kind)}


def _has_struct(kind: Any) -> bool:
    inner = bare(kind)[0]
    return (isinstance(inner, type) and issubclass(inner, Struct)) or any(map(_has_struct, get_args(inner)))


def _convert(value: Any, kind: Any, what: str, name: str) -> Any:
    try:
        return msgspec.convert(value, kind)
    except (msgspec.ValidationError, UnicodeError, OverflowError):
        called = _called(types.type_info(kind))
        subject = f"{what}: {name}" if name else what
        codes = [note.extra["too_long"] for note in bare(kind)[1] if note.extra and _exceeds(value, note)]
        code = codes[0] if codes else "InvalidArgument"
        raise Invalid(f"{subject} is {called}, not {str(value)[:80]!r}", code=code) from None


def _exceeds(value: Any, note: Meta) -> bool:
    return type(value) is list and len(value) > (note.max_length or 0)


def _called(kind: types.Type) -> str:
    """A type in words, for errors."""
    match kind:
        case types.Metadata():
            return _called(kind.type)
        case types.UnionType():
            return " or ".join(_called(one) for one in kind.types if not isinstance(one, types.NoneType))
        case types.LiteralType():
            return " or ".join(map(str, kind.values))
        case types.BoolType():
            return "true or false"
        case types.IntType() | types.FloatType():
            number = "a whole number" if isinstance(kind, types.IntType) else "a number"
            return number + _between(" from ", kind.ge, kind.le, "")
        case types.StrType():
            like = f" like {kind.pattern}" if kind.pattern else ""
            return "a text" + _between(" of ", kind.min_length, kind.max_length, " characters") + like
        case types.ListType():
            count = _between(" of ", kind.min_length, kind.max_length, " entries")
            return f"a list{count}, each {_called(kind.item_type)}"
        case types.DictType() if not isinstance(kind.value_type, types.AnyType):
            return f"an object whose values are each {_called(kind.value_type)}"
    return "an object"


def _between(start: str, least: float | None, most: float | None, unit: str) -> str:
    if least is None:
        return "" if most is None else f" of at most {most}{unit}"
    return f" of at least {least}{unit}" if most is None else f"{start}{least} to {most}{unit}"


def bare(kind: Any) -> tuple[Any, tuple[Any, ...]]:
    """A type without None, UNSET and annotations; and those annotations."""
    if get_origin(kind) is Annotated:
        inner, notes = bare(get_args(kind)[0])
        return inner, (*notes, *get_args(kind)[1:])
    if get_origin(kind) in (Union, UnionType):
        rest = [one for one in get_args(kind) if one not in (NoneType, UnsetType)]
        if len(rest) == 1:
            return bare(rest[0])
    return kind, ()


class Parameter:
    """A parameter of the query, from a keyword-only parameter of a handler."""

    def __init__(self, given: inspect.Parameter, kind: Any) -> None:
        self.argument, self.name = given.name, given.name.removesuffix("_")
        self.required, self.default = given.default is given.empty, given.default
        self.kind, self.notes = bare(kind)
        self._least = next((one.ge for one in self.notes if one.ge is not None), 0)
        self._most = next((one.le for one in self.notes if one.le is not None), 10**18 - 1)

    def parse(self, text: str) -> Any:
        """The value for the handler."""
        kind, name = self.kind, self.name
        if kind is bytes:
            return text.encode()
        if kind is int:
            return parse_int(text, name, self._least, self._most)
        if kind is bool:
            if text not in ("true", "false"):
                raise invalid_argument(f"{name} is true or false")
            return text == "true"
        if kind is float:
            with suppress(ValueError):
                if self._least <= (number := float(text)) <= self._most:
                    return number
            raise invalid_argument(f"{name} is a number from {self._least}, not {text[:80]!r}")
        return _convert(text, Annotated[kind, Meta(), *self.notes], "the query", name)


def time_us(text: str, name: str) -> int:
    """Parse a time in ISO 8601, which must have a zone, to microseconds since 1970; earlier times give 1. `name` is for
    the error."""
    with suppress(ValueError, OverflowError):
        time = datetime.fromisoformat(text)
        if time.tzinfo is not None:
            return max(1, round(time.timestamp() * 1_000_000))
    raise invalid_argument(f"{name} is a time like 2027-01-31T12:00:00Z, not {text[:80]!r}")
