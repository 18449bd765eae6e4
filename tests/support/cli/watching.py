"""Runs a command that watches a cluster."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.support.cluster.world import ClusterWorld
from tools.dev.layout import peer_environment


@contextmanager
def interruptible() -> Iterator[None]:
    """Processes that are started within obey SIGINT. Tests that run as a background job ignore it, and pass that on."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


@contextmanager
def watching(world: ClusterWorld, *options: str, stdout: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Run `atoll status --watch` with a profile that has one peer's address."""
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(world.layout.data)}
    with interruptible():
        process = subprocess.Popen(
            [sys.executable, "-m", "tools.cli", "status", "--watch", *options],
            env=environment, stdin=subprocess.DEVNULL, stdout=stdout, stderr=subprocess.PIPE,
        )  # fmt: skip
    try:
        yield process
    finally:
        process.kill()
        process.communicate()
