"""Fixtures that several test modules share."""

import asyncio
import gc
import itertools
import os
import platform
import shutil
import sqlite3
import sys
import sysconfig
from collections import Counter
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
import uvloop

import peer.gateway.api.routes  # noqa: F401 (the order of the API's reference must not depend on which test imports a route first)
from atoll.client import Client
from peer.base import failures
from tests.support.client.adapter import BlockingAsyncClient
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few, only
from tests.support.guest.qemu import run_deferred
from tests.support.network.rpc_world import Run

pytest_plugins = ["tests.support.targets"]
gc.disable()  # until all tests are imported, which creates many objects but no garbage


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Three peers that all tests share. No test kills or restarts one, and each uses its own buckets.

    Chunks of 64 KiB make it cheap to create objects with many chunks and with manifests. The ring has 512 partitions, so
    that their numbers exceed a byte; the default of 4,096 makes the start three times as costly.
    """
    options = ["--chunk-size", "64KiB", "--partition-power", str(few(9, 12))]
    with ClusterWorld(tmp_path_factory.mktemp("cluster"), 3, options=options) as world:
        yield world


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Three peers that speak TLS with certificates of the cluster's own authority."""
    with ClusterWorld(tmp_path_factory.mktemp("secured"), 3, tls="auto") as world:
        yield world


@pytest.fixture(scope="module")
def coded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Three peers with the erasure code 2+1."""
    with ClusterWorld(tmp_path_factory.mktemp("coded"), 3) as world:
        world.set_code("2+1")
        yield world


@pytest.fixture(params=only(["http", "https"], ["coded"]))
def world(request: pytest.FixtureRequest) -> ClusterWorld:
    """The test runs with the cluster over HTTP, with that over HTTPS, and in `make test-slow` with the coded one."""
    found: ClusterWorld = request.getfixturevalue(
        {"http": "cluster", "https": "secured", "coded": "coded"}[request.param]
    )
    return found


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A tree of files with odd names and sizes."""
    root = tmp_path / "tree"
    for name, size in {
        "empty": 0,
        "a b+ü.txt": 12,
        "sub/x%2F&y": 70_000,
        "sub/deep/large": (17 << 20) + 1,
    }.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(size))
    return root


@pytest.fixture(autouse=True)
def nothing_has_failed() -> None:
    """Forget earlier errors, as only the first one at each place is logged in full."""
    failures.FAILURES._places.clear()
    failures.FAILURES._refusals.clear()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run each file on one worker, as its tests share fixtures. Files that use the shared cluster come last, because it
    takes CPU time even while idle."""
    last = {item.path for item in items if "cluster" in item.fixturenames and item.get_closest_marker("rest")}
    items.sort(key=lambda item: item.path in last)
    for item in items:
        if item.path.parent.name not in ("sim", "spec"):
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


def pytest_collection_finish() -> None:
    """Enable garbage collection, but exclude all objects that the imports created: checking them takes a quarter of a
    second."""
    gc.set_threshold(20_000)  # simulations create millions of objects that live briefly
    gc.enable()
    gc.collect()
    gc.freeze()


_numbers = itertools.count(1)


@pytest.fixture
def bucket(cluster: ClusterWorld) -> str:
    """A bucket of the shared cluster for this test alone. It has few shards, so that it is created quickly."""
    name = f"bucket-{next(_numbers)}"
    assert cluster.call("PUT", f"/v1/buckets/{name}", b'{"shards": 4}').status == 201
    return name


@pytest.fixture(params=[Client, BlockingAsyncClient], ids=["blocking", "async"])
def kind(request: pytest.FixtureRequest) -> Any:
    """The class of a client. The test runs twice: with the blocking and with the asynchronous one."""
    return request.param


@pytest.fixture(params=["uvloop", "asyncio"])
def run(request: pytest.FixtureRequest) -> Run:
    """Runs a coroutine. The test runs twice: on uvloop and on asyncio's event loop."""
    return uvloop.run if request.param == "uvloop" else asyncio.run


@pytest.fixture
def large_path(tmp_path: Path) -> Iterator[Path]:
    """A directory for gigabytes of data, which is deleted at the end of the test even if it fails."""
    path = tmp_path / "large"
    path.mkdir()
    yield path
    shutil.rmtree(path)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None]:
    """After the summary, run the tests that need a guest."""
    yield
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    is_complete = session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    if reporter and is_complete and not hasattr(session.config, "workerinput") and not run_deferred(reporter):
        reporter.write_line("FAILED: the tests in the guest", red=True)
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def _python_build() -> str:
    """Which Python runs Atoll. One without profile-guided optimization (PGO) is slower than those of distributions."""
    flags = " ".join(sysconfig.get_config_var(name) or "" for name in ("CONFIG_ARGS", "PY_CFLAGS_NODIST"))
    if "--enable-optimizations" in flags or "-fprofile-use" in flags:
        build = "built with PGO"
    elif sys.base_prefix == "/usr" and "deb_system" in sysconfig.get_scheme_names():
        # Its sysconfig describes the separate build of the shared library, which the program does not use.
        build = "Debian's package, which is built with PGO on x86-64 and ARM64"
    else:
        build = "built without PGO"
    return (
        f"Python {platform.python_version()} in {sys.base_prefix}, {build}; SQLite {sqlite3.sqlite_version}"
    )


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the figures that tests recorded with `record_property`, and last what was skipped and why."""
    measured = [
        report
        for outcome in ("passed", "failed")
        for report in terminalreporter.getreports(outcome)
        if report.when == "call" and report.user_properties
    ]
    if measured:
        terminalreporter.section("figures")
        terminalreporter.write_line(_python_build())
    for report in measured:
        terminalreporter.write_line(report.nodeid)
        for name, value in report.user_properties:
            terminalreporter.write_line(f"    {name}: {value}")
    skipped = Counter(
        (report.longrepr[2].removeprefix("Skipped: "), report.nodeid.partition("::")[0])
        for report in terminalreporter.getreports("skipped")
    )
    if skipped:
        terminalreporter.section("skipped")
    for reason, places in itertools.groupby(sorted(skipped), key=lambda place: place[0]):
        terminalreporter.write_line(reason)
        for place in places:
            terminalreporter.write_line(f"    {skipped[place]} in {place[1]}")
