"""`Record`: an array of the wire whose elements have names and types."""

import inspect
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import ClassVar, Self, dataclass_transform

Array = Sequence[object]
"""An array whose record is not known yet. `Record.of` names its elements."""


@dataclass_transform(frozen_default=True)
class Record(tuple[object, ...]):
    """A tuple of the class's `code` (an operation or a status), if it has one, and its fields, declared as in a
    dataclass. msgpack packs it as it is.

    Fields at the end that have their default are not sent, because older peers may refuse them, and absent ones are
    read as their default. A NamedTuple can do neither, and cannot have a generic base class.
    """

    _code: ClassVar[tuple[object, ...]] = ()
    _fields: ClassVar[tuple[str, ...]] = ()
    _field_defaults: ClassVar[dict[str, object]] = {}

    def __init_subclass__(cls, code: int | str | None = None) -> None:
        own = [name for name in inspect.get_annotations(cls) if not name.startswith("_")]
        cls._code = cls._code if code is None else (code,)
        cls._fields = (*cls._fields, *own)
        defaults = cls._field_defaults | {name: vars(cls)[name] for name in own if name in vars(cls)}
        cls._field_defaults = defaults
        sent = [*map(repr, cls._code)]
        array = _tuple_of(sent)
        for at, name in enumerate(cls._fields, len(sent)):
            sent.append(name)
            if name in defaults:
                array = f"{_tuple_of(sent)} if {name} != {defaults[name]!r} else {array}"
                setattr(cls, name, _optional(at, defaults[name]))
            else:
                array = _tuple_of(sent)
                setattr(cls, name, property(itemgetter(at)))
        # Compiled, as that of a NamedTuple is: every put and get makes several records.
        new = eval(f"lambda cls, {', '.join(cls._fields)}: new(cls, {array})", {"new": tuple.__new__})
        new.__defaults__ = tuple(defaults.values())
        type.__setattr__(cls, "__new__", staticmethod(new))

    @classmethod
    def of(cls, array: Array) -> Self:
        """Name the elements of a received array, without checks. Further elements are ignored. Reading an absent field
        that has no default raises IndexError."""
        return tuple.__new__(cls, array)

    def _replace(self, **changes: object) -> Self:
        make: Callable[..., Self] = type(self)
        return make(**{name: getattr(self, name) for name in self._fields} | changes)

    def __reduce__(self) -> tuple[object, ...]:
        return self.of, (tuple(self),)


def _tuple_of(expressions: Sequence[str]) -> str:
    return f"({''.join(f'{expression}, ' for expression in expressions)})"


def _optional(at: int, default: object) -> property:
    return property(lambda record: record[at] if at < len(record) else default)
