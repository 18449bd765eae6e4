"""Runs `atoll` command lines in this process and captures their output."""

import io
import json
import os
import sys
import types
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from peer.runtime.settings import PeerConfig
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster
from tests.support.cluster.world import ClusterWorld
from tools.cli.root import run
from tools.clikit.profiles import write_profile


@dataclass(frozen=True)
class Ran:
    """The result of a command line."""

    code: int
    raw: bytes
    err: str

    @property
    def out(self) -> str:
        return self.raw.decode()

    @property
    def json(self) -> Any:
        return json.loads(self.raw)

    @property
    def lines(self) -> list[str]:
        return self.out.splitlines()


class Atoll:
    """Runs `atoll(*arguments)` with its own home directory."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = home
        for name in [name for name in os.environ if name.startswith("ATOLL_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("ATOLL_CONFIG_HOME", str(home))
        monkeypatch.chdir(home)

    def use(self, cluster: FakeCluster, name: str = "fake") -> None:
        write_profile(name, cluster.urls, ACCESS_KEY, SECRET_KEY, True)

    def use_real(self, cluster: ClusterWorld, *peers: int) -> None:
        """Use these peers, by default the first three."""
        urls = [cluster.api_url(peer) for peer in peers or range(3)]
        write_profile("real", urls, *cluster.credentials, True)

    def __call__(self, *arguments: str, stdin: bytes = b"", on_terminal: bool = False) -> Ran:
        with _streams(stdin) as (out, err):
            if on_terminal:
                sys.stdout.isatty = lambda: True  # type: ignore[method-assign]
            code = run(list(arguments))
            sys.stdout.flush()
            sys.stderr.flush()
        return Ran(code, out.getvalue(), err.getvalue().decode())


def on_cluster(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    """For `atoll = pytest.fixture(on_cluster)`: a runner whose profile names the shared cluster."""
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    return atoll


def started_peers(monkeypatch: pytest.MonkeyPatch) -> list[PeerConfig]:
    """Return a list that collects the configurations with which `atoll peer` would start. No peer is started."""
    configs: list[PeerConfig] = []
    fake = types.ModuleType("peer.runtime.run")
    fake.run_peer = configs.append  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, "peer.runtime.run", fake)
    return configs


@contextmanager
def _streams(stdin: bytes) -> Iterator[tuple[io.BytesIO, io.BytesIO]]:
    """Replace the standard streams by byte streams, none of which is a terminal."""
    before = sys.stdin, sys.stdout, sys.stderr
    out, err = io.BytesIO(), io.BytesIO()
    sys.stdin = io.TextIOWrapper(io.BytesIO(stdin), encoding="utf-8")
    sys.stdout = io.TextIOWrapper(out, encoding="utf-8", write_through=True)
    sys.stderr = io.TextIOWrapper(err, encoding="utf-8", write_through=True)
    try:
        yield out, err
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        for stream in (sys.stdout, sys.stderr):
            stream.detach()
        sys.stdin, sys.stdout, sys.stderr = before
