"""Runs real receivers of alerts, Mailpit and ntfy, on loopback."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.support.s3.programs import found
from tests.support.waiting import wait_until


@contextmanager
def server(home: Path, ready: str, name: str, *arguments: str) -> Iterator[None]:
    program = found(name) or pytest.skip(f"{name} is missing; make clients installs it")

    def answers() -> bool:
        with suppress(OSError):
            return bool(get(ready))
        return False

    with (home / f"{name}.log").open("w") as log:
        process = subprocess.Popen([program, *arguments], env={"TMPDIR": str(home)}, stdout=log, stderr=log)
    try:
        wait_until(answers, f"{name} answers")
        yield
    finally:
        process.kill()
        process.wait()


def get(url: str) -> list[Any]:
    with urlopen(url, timeout=30) as answer:
        return [json.loads(line) for line in answer]
