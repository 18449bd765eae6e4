"""The set-up that `atoll setup` makes, beside MinIO (docs/benchmarks.md)."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster import home_server
from tests.support.cluster.home_server import ROWS, costs_ms, measure_rest
from tests.support.effort import few
from tools.lab.bench.report import number

pytestmark = pytest.mark.figures

TURNS = few(1, 5)
WITH_BACKUP = ("put-3m", "put-4k")


def test_four_disks_with_tls_and_encryption(
    large_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: all stores code and encrypt as they were told, and answer correctly. Prints what each request costs them."""
    beside, features = [""], [""]
    with (
        home_server.atoll(large_path / "secure") as atoll,
        home_server.minio(large_path / "minio") as minio,
        home_server.atoll(large_path / "plain", secure=False) as plain,
        home_server.atoll(large_path / "backed", backup=True) as backed,
    ):
        for store in (stores := [atoll, minio, plain, backed]):
            store.check_disks()
        measure_rest(stores)
        for name, row in ROWS.items():
            ours, theirs, *more = costs_ms(row, stores if name in WITH_BACKUP else stores[:2], TURNS)
            beside.append(f"| {row.label} | {number(ours)} | {number(theirs)} | {theirs / ours:.2f} |")
            if more:
                least, most = more
                features.append(
                    f"| {row.label} | {number(least)} | {number(ours)} | {number(most)} | {most / least:.1f} |"
                )
        copies = [path for path in (backed.home / "usb").rglob("*") if path.is_file() and "new" in path.parts]
        encrypted = sum(path.read_bytes().startswith(b"age-encryption.org/") for path in copies)
        assert encrypted >= (1 + TURNS) * sum(ROWS[name].requests for name in WITH_BACKUP)
    record_property("CPU ms: Atoll, MinIO, Atoll's speed as a share", "\n".join(beside))
    record_property("CPU ms: plain, TLS and encryption, with a backup too, times plain", "\n".join(features))
    idle = ", ".join(number(1000 * store.idle_cores) for store in stores)
    record_property("CPU ms a second at rest: Atoll, MinIO, plain, with a backup", idle)
    record_property("load of the machine", os.getloadavg())
