"""S3 clients that never retry, and that record how long each request took and how it failed. They work with any store."""

import itertools
import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from typing import NamedTuple

from tests.support.s3.comparison import Account, Reply
from tests.support.waiting import wait_until

BUCKET, HOT_KEY = "work", "hot"
SMALL_BYTES, LARGE_BYTES = 4096, 100_000
TIMEOUT_S = 60.0  # as in boto3


class Failure(NamedTuple):
    request: str
    code: str
    message: str
    """Atoll puts the internal error here. Its code for nearly all of them is SlowDown."""


def errors_in(reply: Reply) -> list[tuple[str, str]]:
    """The code and message of each error. A bulk deletion reports the errors of its keys with status 200."""
    if b"<Error>" not in reply.body:
        return [] if reply.status < 300 else [(str(reply.status), repr(reply.body[:200]))]
    return [(error.findtext("Code", ""), error.findtext("Message", "")) for error in reply.xml.iter("Error")]


@dataclass
class Caller:
    """A client of one node. Each request has its own connection."""

    account: Account
    waits_s: list[float] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    steps: int = 0

    def send(
        self, method: str, key: str = "", query: Mapping[str, str] | None = None, body: bytes = b""
    ) -> Reply | None:
        """Send a request about BUCKET. Return None if it failed."""
        reply, began_s = None, time.perf_counter()
        try:
            reply = self.account.send(method, f"{BUCKET}/{key}".rstrip("/"), query, body)
            errors = errors_in(reply)
        except (OSError, HTTPException) as error:
            errors = [(type(error).__name__, str(error))]
        self.waits_s.append(time.perf_counter() - began_s)
        request = " ".join([method, *(query or ())])
        self.failures += [Failure(request, *error) for error in errors]
        return None if errors else reply


Step = Callable[[Caller], object]


def use_new_key(caller: Caller) -> None:
    """Put, get, list and delete an object. Small and large ones alternate."""
    folder = f"new/{os.urandom(8).hex()}/"
    key, body = f"{folder}object", os.urandom((SMALL_BYTES, LARGE_BYTES)[caller.steps % 2])
    if not caller.send("PUT", key, body=body):
        return
    if (reply := caller.send("GET", key)) and reply.body != body:
        caller.failures.append(Failure("GET", "WrongContent", key))
    page = caller.send("GET", query={"list-type": "2", "prefix": folder})
    if page and page.xml.findtext("Contents/Key") != key:
        caller.failures.append(Failure("GET list-type", "NotListed", key))
    caller.send("DELETE", key)


def overwrite(size: int, key: str = HOT_KEY) -> Step:
    return lambda caller: caller.send("PUT", key, body=os.urandom(size))


def fill(account: Account, objects: int) -> list[str]:
    """Store objects, of which every tenth is large, and return their keys."""
    sizes = {f"old/{number}": SMALL_BYTES if number % 10 else LARGE_BYTES for number in range(objects)}
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: account.do("PUT", f"{BUCKET}/{key}", body=os.urandom(sizes[key])), sizes))
    return list(sizes)


@dataclass
class Traffic:
    callers: list[Caller] = field(default_factory=list)
    threads: list[Future[None]] = field(default_factory=list)

    @property
    def waits_s(self) -> list[float]:
        return [wait_s for caller in self.callers for wait_s in caller.waits_s]

    @property
    def failures(self) -> list[Failure]:
        return [failure for caller in self.callers for failure in caller.failures]

    def wait_for(self, steps: int) -> None:
        """Wait until each client has made so many more steps, or one has crashed."""
        goals = [(caller, caller.steps + steps) for caller in self.callers]
        wait_until(
            lambda: (
                all(caller.steps >= goal for caller, goal in goals) or any(map(Future.done, self.threads))
            ),
            f"{steps} more steps of each client",
            600,
        )

    def __str__(self) -> str:
        longest_s = max(self.waits_s, default=0)
        lines = [
            f"{len(self.failures)} errors in {len(self.waits_s)} requests; longest wait {longest_s:.1f} s"
        ]
        lines += [
            f"{count} x {': '.join(failure)}" for failure, count in Counter(self.failures).most_common(20)
        ]
        return "\n".join(lines)


@contextmanager
def clients(accounts: Iterable[Account], steps: list[Step], pause_s: float = 0.0) -> Iterator[Traffic]:
    """Repeat each of `steps` in its own thread during the block. The threads are spread evenly over the accounts.
    Steps that are under way at the end are completed, and count."""
    traffic, stop = Traffic(), threading.Event()

    def repeat(step: Step, caller: Caller) -> None:
        while not stop.wait(pause_s):
            step(caller)
            caller.steps += 1

    with ThreadPoolExecutor(len(steps)) as pool:
        try:
            for step, account in zip(steps, itertools.cycle(accounts)):
                traffic.callers.append(Caller(replace(account, timeout_s=TIMEOUT_S)))
                traffic.threads.append(pool.submit(repeat, step, traffic.callers[-1]))
            yield traffic
        finally:
            stop.set()
    for thread in traffic.threads:
        thread.result()
