"""The set-up that `atoll setup` makes, beside MinIO (docs/benchmarks.md)."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster import home_server
from tests.support.cluster.home_server import ROWS, costs_ms, measure_rest
from tests.support.cluster.throughput import BUCKET
from tests.support.effort import few
from tests.support.importing.other_stores import MINIO_SETTINGS
from tools.lab.bench.report import number

pytestmark = pytest.mark.figures

TURNS = few(1, 3)
WITH_BACKUP = ("put-3m", "put-4k")


def test_four_disks_with_tls_and_encryption(
    large_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: all stores code and encrypt as they were told, and answer correctly. Prints what each request costs them."""
    beside, features = [""], [""]
    defaults, durable = MINIO_SETTINGS
    with (
        home_server.atoll(large_path / "secure") as atoll,
        home_server.minio(large_path / "minio") as minio,
        home_server.minio(large_path / "syncing", **MINIO_SETTINGS[durable]) as syncing,
        home_server.atoll(large_path / "plain", secure=False) as plain,
        home_server.atoll(large_path / "backed", backup=True) as backed,
    ):
        for store in (stores := [atoll, minio, syncing, plain, backed]):
            store.check_disks()
        measure_rest(stores)
        for name, row in ROWS.items():
            compared = [atoll, minio, syncing] if row.writes else [atoll, minio]
            costs = costs_ms(row, stores if name in WITH_BACKUP else compared, TURNS)
            ours, *theirs = costs[: len(compared)]
            cells = [f"{number(one)} | {one / ours:.2f}" for one in theirs]
            beside.append(f"| {row.label} | {number(ours)} | {' | '.join(cells)} |")
            if name in WITH_BACKUP:
                least, most = costs[-2:]
                features.append(
                    f"| {row.label} | {number(least)} | {number(ours)} | {number(most)} | {most / least:.1f} |"
                )
        copies = [
            path for path in (backed.home / "usb").rglob("*") if path.is_file() and BUCKET in path.parts
        ]
        encrypted = sum(path.read_bytes().startswith(b"age-encryption.org/") for path in copies)
        assert encrypted >= (1 + TURNS) * sum(ROWS[name].requests for name in WITH_BACKUP)
    record_property(
        f"CPU ms: Atoll | {defaults} | times Atoll's | {durable} | times Atoll's", "\n".join(beside)
    )
    record_property(
        "CPU ms of Atoll: plain, TLS and encryption, with a backup too, times plain", "\n".join(features)
    )
    idle = ", ".join(number(1000 * store.idle_cores) for store in stores)
    record_property(f"CPU ms a second at rest: Atoll, {defaults}, {durable}, plain, with a backup", idle)
    record_property("load of the machine", os.getloadavg())
