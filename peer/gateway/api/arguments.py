"""Parses JSON bodies and query parameters into the types that their routes declare."""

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

from atoll.base.documents import parse_json
from atoll.errors import Invalid, UnknownArgument, invalid_argument
from peer.base.shapes import NOT_NULL
from peer.gateway.api.context import Call
from peer.gateway.http.bodies import Body
from peer.gateway.http.digests import md5_in, sha256_in
from peer.gateway.http.urls import parse_int


async def read_body(call: Call, limit: int) -> bytes:
    """Return the whole body. Raises Invalid if it exceeds `limit` bytes or does not have the hashes that the
    client gave, or if the client disconnects or stalls."""
    data, headers = bytearray(), call.request.headers
    with Body(call.request, call.context.transfers, limit) as body:
        body.expect(md5_in(headers), sha256_in(headers))
        while piece := await body.read():
            data += piece
            if len(data) > limit:
                raise Invalid(
                    f"the body is too long; it may have {limit} bytes here", code="EntityTooLarge", status=413
                )
    return bytes(data)


async def read_json(call: Call, max_bytes: int = 0) -> dict[str, Any]:
    """Return the body as a JSON object, or {} if it is empty. `max_bytes` can raise the port's limit. Raises Invalid."""
    data = await call.read_once(lambda: read_body(call, max(max_bytes, call.context.limits.json_bytes)))
    if not data.strip():
        return {}
    parsed = parse_json(data, "the body")
    if not isinstance(parsed, dict):
        raise Invalid("the body must be a JSON object, as in {}", code="MalformedJSON")
    return parsed


_SURROGATE = re.compile("[\ud800-\udfff]")
"""A lone surrogate, which JSON can express but UTF-8 cannot store."""


class Nothing(Struct):
    """A body without fields; it may be left out."""


def decode(value: Any, kind: Any, what: str, name: str = "") -> Any:
    """Convert parsed JSON to the type `kind`. `what` names the object in errors, and `name` its field.

    Structs refuse unknown fields, and take null as a missing field unless it is NOT_NULL or its default is UNSET. They
    are walked here because msgspec's errors name neither the known fields nor the wrong value. A whole body may be a
    union of Structs: it is the first one whose first field is given, or else the last.

    A list of Structs needs a `max_length`, which is checked before the walk. `extra={"too_long": CODE}` is its error code.
    """
    inner, metadata = bare(kind)
    if isinstance(inner, type) and issubclass(inner, Struct):
        return _decode_struct(_convert(value, dict, what, name), inner, name or what)
    origin, type_args = get_origin(inner), get_args(inner)
    if origin is UnionType and not name and all(map(_has_struct, type_args)):
        for variant in type_args[:-1]:
            if value.get(first := next(iter(_fields(variant)))) is not None:
                return decode(value, variant, what)
            value = {key: field_value for key, field_value in value.items() if key != first}
        return decode(value, type_args[-1], what)
    if origin is list and _has_struct(type_args[0]):
        items = _convert(value, Annotated[list[dict[str, Any]], Meta(), *metadata], what, name)
        return [decode(item, type_args[0], f"{name}[{index}]") for index, item in enumerate(items)]
    if origin is dict and _has_struct(type_args[1]):
        return {
            key: decode(item, type_args[1], name, key[:80])
            for key, item in _convert(value, dict, what, name).items()
        }
    for text in value if type(value) is list else (value,):
        if type(text) is str and not text.isascii() and _SURROGATE.search(text):
            raise invalid_argument(f"{what}: {name} is not valid Unicode")
    return _convert(value, kind, what, name)


def _decode_struct(document: dict[str, Any], kind: type[Struct], what: str) -> Struct:
    fields = _fields(kind)
    arguments = {}
    for name, field in fields.items():
        if (value := document.get(name)) is not None:
            arguments[field.name] = decode(value, field.type, what, name)
        elif field.required:
            raise invalid_argument(f"{what}: {name} is missing")
        elif name in document and NOT_NULL in bare(field.type)[1]:
            raise invalid_argument(f"{what}: {name} is null; give a value, or leave it out")
        elif name in document and field.default is UNSET and NoneType in get_args(field.type):
            arguments[field.name] = None
    if unknown := document.keys() - fields.keys():
        known, first = ", ".join(fields) or "none", min(unknown)[:80]
        raise UnknownArgument(f"{what}: unknown field {first!r}; known here: {known}", argument=first)
    return kind(**arguments)


@cache
def _fields(kind: type[Struct]) -> dict[str, structs.FieldInfo]:
    return {field.encode_name: field for field in structs.fields(kind)}


def _has_struct(kind: Any) -> bool:
    inner = bare(kind)[0]
    return (isinstance(inner, type) and issubclass(inner, Struct)) or any(map(_has_struct, get_args(inner)))


def _convert(value: Any, kind: Any, what: str, name: str) -> Any:
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError, UnicodeError, OverflowError:
        expected = _type_text(types.type_info(kind))
        subject = f"{what}: {name}" if name else what
        codes = [meta.extra["too_long"] for meta in bare(kind)[1] if meta.extra and _exceeds(value, meta)]
        code = codes[0] if codes else "InvalidArgument"
        raise Invalid(f"{subject} is {expected}, not {str(value)[:80]!r}", code=code) from None


def _exceeds(value: Any, meta: Meta) -> bool:
    return type(value) is list and len(value) > (meta.max_length or 0)


def _type_text(kind: types.Type) -> str:
    match kind:
        case types.Metadata():
            return _type_text(kind.type)
        case types.UnionType():
            return " or ".join(_type_text(t) for t in kind.types if not isinstance(t, types.NoneType))
        case types.LiteralType():
            return " or ".join(map(str, kind.values))
        case types.BoolType():
            return "true or false"
        case types.IntType() | types.FloatType():
            number = "a whole number" if isinstance(kind, types.IntType) else "a number"
            return number + _range_text(" from ", kind.ge, kind.le, "")
        case types.StrType():
            like = f" like {kind.pattern}" if kind.pattern else ""
            return "a text" + _range_text(" of ", kind.min_length, kind.max_length, " characters") + like
        case types.ListType():
            count = _range_text(" of ", kind.min_length, kind.max_length, " entries")
            return f"a list{count}, each {_type_text(kind.item_type)}"
        case types.DictType() if not isinstance(kind.value_type, types.AnyType):
            return f"an object whose values are each {_type_text(kind.value_type)}"
    return "an object"


def _range_text(start: str, minimum: float | None, maximum: float | None, unit: str) -> str:
    if minimum is None:
        return "" if maximum is None else f" of at most {maximum}{unit}"
    return f" of at least {minimum}{unit}" if maximum is None else f"{start}{minimum} to {maximum}{unit}"


def bare(kind: Any) -> tuple[Any, tuple[Any, ...]]:
    """Strip None, UNSET and Annotated from a type. Returns the inner type and the Annotated metadata."""
    if get_origin(kind) is Annotated:
        inner, metadata = bare(get_args(kind)[0])
        return inner, (*metadata, *get_args(kind)[1:])
    if get_origin(kind) in (Union, UnionType):
        rest = [member for member in get_args(kind) if member not in (NoneType, UnsetType)]
        if len(rest) == 1:
            return bare(rest[0])
    return kind, ()


class Parameter:
    """A query parameter, declared as a keyword-only parameter of a handler."""

    def __init__(self, parameter: inspect.Parameter, kind: Any) -> None:
        self.argument, self.name = parameter.name, parameter.name.removesuffix("_")
        self.required, self.default = parameter.default is parameter.empty, parameter.default
        self.kind, self.metadata = bare(kind)
        self._minimum = next((meta.ge for meta in self.metadata if meta.ge is not None), 0)
        self._maximum = next((meta.le for meta in self.metadata if meta.le is not None), 10**18 - 1)

    def parse(self, text: str) -> Any:
        kind, name = self.kind, self.name
        if kind is bytes:
            return text.encode()
        if kind is int:
            return parse_int(text, name, self._minimum, self._maximum)
        if kind is bool:
            if text not in ("true", "false"):
                raise invalid_argument(f"{name} is true or false")
            return text == "true"
        if kind is float:
            with suppress(ValueError):
                if self._minimum <= (number := float(text)) <= self._maximum:
                    return number
            raise invalid_argument(f"{name} is a number from {self._minimum}, not {text[:80]!r}")
        return _convert(text, Annotated[kind, Meta(), *self.metadata], "the query", name)


def time_us(text: str, name: str) -> int:
    """Parse an ISO 8601 time with a zone into microseconds since 1970, at least 1. `name` is used in the error."""
    with suppress(ValueError, OverflowError):
        time = datetime.fromisoformat(text)
        if time.tzinfo is not None:
            return max(1, round(time.timestamp() * 1_000_000))
    raise invalid_argument(f"{name} is a time like 2027-01-31T12:00:00Z, not {text[:80]!r}")
