"""A target is a function of bytes that raises if a parser neither refuses them clearly nor gives the right result."""

import importlib
import random
import re
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, NamedTuple

from atoll.errors import AtollError
from peer.gateway.s3.errors import error_response

Check = Callable[[bytes], None]
COSTS_S: deque[float] = deque(maxlen=100)
"""The CPU time of the latest attempts."""
_PIECES = [
    re.compile(pattern, re.DOTALL)
    for pattern in (
        rb'"[^"]*"|[\w.:*/-]+',
        rb"\w+\W?|.",
        rb'<(\w+)>[^<]*</\1>|"[^"]*": ?("[^"]*"|\w+),|[^\n]*\n',
        rb"(?<=>)<(\w+)>.*?</\1>|\{[^{}]*\},?|\[[^][]*\]",
    )
]
_ODD = (
    b"",
    b"null",
    b"true",
    b"[]",
    b"{}",
    b'""',
    b"-1",
    b"1e999",
    b"9" * 30,
    b'"\\ud800"',
    "²".encode(),
    b"%ff",
)


class Target(NamedTuple):
    check: Check
    seeds: Sequence[bytes]
    max_bytes: int
    """About the largest input that can reach the parser."""


_TARGETS: dict[str, Target] = {}


def targets() -> dict[str, Target]:
    for module in ("documents", "requests", "stored"):
        importlib.import_module(f"tests.support.fuzz.{module}")
    return _TARGETS


def target(max_bytes: int, seeds: Iterable[str | bytes]) -> Callable[[Check], Check]:
    def register(check: Check) -> Check:
        encoded = [seed.encode() if isinstance(seed, str) else seed for seed in seeds]
        _TARGETS[check.__name__] = Target(check, encoded, max_bytes)
        return check

    return register


def attempt(parse: Callable[..., Any], *arguments: Any) -> Any:
    """The parser's result, or its refusal. What a peer would answer with 500 is raised."""
    began_s = time.process_time()
    try:
        return parse(*arguments)
    except AtollError as error:
        if not str(error) or error_response(error, "id").status not in (*range(400, 500), 501):
            raise
        return error
    finally:
        COSTS_S.append(time.process_time() - began_s)


def refused(result: object) -> bool:
    return isinstance(result, AtollError)


def finish(work: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine that never waits."""
    try:
        work.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("it waits")


def _piece(data: bytes, rng: random.Random) -> slice:
    return slice(*rng.choice([found.span() for found in rng.choice(_PIECES).finditer(data)] or [(0, 0)]))


def mutated(data: bytes, seeds: Sequence[bytes], rng: random.Random) -> bytes:
    """Double or replace a word, field or element. Changes of single bytes rarely leave the syntax valid."""
    at, other = _piece(data, rng), rng.choice(seeds)
    new = rng.choice((data[at] * 2, other[_piece(other, rng)], rng.choice(_ODD)))
    return data[: at.start] + new + data[at.stop :]


def stretched(data: bytes, size: int, rng: random.Random) -> bytes:
    """Repeat two pieces until there are nearly `size` bytes, so that a cost shows which is the product of two lengths."""
    room = max(0, size - len(data)) // 2
    for at in sorted((_piece(data, rng), _piece(data, rng)), reverse=True):
        data = data[: at.start] + data[at] * (room // max(1, len(data[at]))) + data[at.start :]
    return data
