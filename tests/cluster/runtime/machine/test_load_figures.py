"""Four modelled hard disks take 32 large uploads in little memory, while another user opens and stores photos."""

import itertools
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import pytest

from peer.base.memory import BASE_BYTES, DISK_BYTES, MB
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.memory_group import MemoryGroup, memory_group
from tests.support.cluster.throughput import wait_for
from tests.support.cluster.tools import MIB, content
from tests.support.effort import few
from tests.support.importing.other_stores import minio
from tests.support.s3.comparison import Account
from tests.support.s3.programs import DEADLINE_S, found
from tests.support.storage.spindles import BUCKET, Spindle, spindles

pytestmark = pytest.mark.figures
Figure = Callable[[str, object], None]
GB = 10**9
UPLOADS, UPLOAD_BYTES = 32, few(20, 96) * MIB
PHOTOS, PHOTO_BYTES = few(8, 40), 3_000_000


@pytest.fixture(scope="module")
def films(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Every second one is below UPLOAD_BYTES, and is sent whole. The others are sent in parts, four at once."""
    with TemporaryDirectory(dir=tmp_path_factory.getbasetemp()) as folder:
        block = content(0, MIB - 8)
        for number in range(UPLOADS):
            with Path(folder, str(number)).open("wb") as file:
                file.writelines(os.urandom(8) + block for _ in range(UPLOAD_BYTES // MIB - number % 2))
                os.fsync(file)
        yield Path(folder)


def upload(account: Account, films: Path) -> None:
    """Fails if any request does."""
    options = {
        "s3_provider": "Other",
        "s3_endpoint": account.url,
        "s3_access_key_id": account.access,
        "s3_secret_access_key": account.secret,
        "s3_upload_cutoff": f"{UPLOAD_BYTES}B",
        "s3_no_check_bucket": "true",
        "transfers": UPLOADS,
        "retries": 1,
        "low_level_retries": 1,
    }
    environment = {f"RCLONE_{name.upper()}": str(value) for name, value in options.items()}
    environment |= {"HOME": str(films.parent), "AWS_EC2_METADATA_DISABLED": "true"}
    command = [found("rclone") or pytest.skip("rclone is missing"), "copy", films, f":s3:{BUCKET}"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, done.stderr


def scene(
    root: Account,
    other: Account,
    films: Path,
    disks: Sequence[Spindle],
    group: MemoryGroup,
    look: Callable[[], None] = lambda: None,
) -> str:
    """Return the figures. `look` is called twice a second."""

    def photo_s(method: str, number: int) -> float:
        photo, began_s = content(number, PHOTO_BYTES), time.monotonic()
        reply = other.do(method, f"photos/{number}", body=photo if method == "PUT" else b"")
        assert method == "PUT" or reply.body == photo
        return time.monotonic() - began_s

    def browse() -> Iterator[tuple[float, float]]:
        for number in itertools.takewhile(lambda _: wait([uploading], 0.25).not_done, itertools.count()):
            yield photo_s("GET", number % PHOTOS), photo_s("PUT", PHOTOS + number)

    used = [group.used_bytes]
    wait_for(lambda: root.send("PUT", BUCKET).status == 200, "a bucket is made")
    other.do("PUT", "photos")
    for number in range(PHOTOS):
        photo_s("PUT", number)
    for disk in disks:
        disk.drop_cache()
    with ThreadPoolExecutor() as threads:
        uploading = threads.submit(upload, root, films)
        before = disks[0].work.written_bytes  # rclone first hashes its files
        wait_for(
            lambda: uploading.done() or disks[0].work.written_bytes > before + 16 * MIB, "the uploads begin"
        )
        began_s, browsing = time.monotonic(), threads.submit(list, browse())
        while wait([uploading], 0.5).not_done:
            used.append(group.used_bytes)
            look()
        rate = sum(film.stat().st_size for film in films.iterdir()) / 1e6 / (time.monotonic() - began_s)
    assert not group.kills
    uploading.result()
    gets, puts = zip(*browsing.result(), strict=True)
    return (
        f"longest get {max(gets):.2f} s, longest put {max(puts):.2f} s, {used[0] / 1e6:.0f} MB at rest;"
        " median get and put, uploads, peak memory:\n"
        f"| {median(gets):.1f} s | {median(puts):.1f} s | {rate:.0f} MB/s | {max(used) / 1e6:.0f} MB |"
    )


def test_minio_under_load(tmp_path: Path, films: Path, record_property: Figure) -> None:
    drives, home = [tmp_path / f"drive{number}" for number in range(4)], tmp_path / "minio"
    with (
        spindles(tmp_path / "drives", drives, in_memory=True) as disks,
        memory_group(GB) as group,
        ExitStack() as running,
    ):
        with group.entered():
            root = running.enter_context(minio(home, *drives))
        record_property("MinIO in 1,000 MB, one user", scene(root, root, films, disks, group))


@pytest.mark.parametrize(
    ("count", "code", "limit_bytes"),
    [(4, "2+2", GB), *((count, "", BASE_BYTES + count * DISK_BYTES + MB) for count in (1, 4))],
    ids=["coded", "one disk", "copies"],
)
def test_load_is_not_a_fault(
    tmp_path: Path, films: Path, record_property: Figure, count: int, code: str, limit_bytes: int
) -> None:
    def look() -> None:
        health = machine.json_of("/v1/cluster")
        if health["verdict"] != "healthy":
            faults.append(health["reasons"])

    world, faults = MachineWorld(tmp_path, disks=count, options=["--code", code] if code else []), []
    (machine,) = world.machines
    with (
        spindles(tmp_path / "spindles", machine.disks, in_memory=True) as disks,
        memory_group(limit_bytes) as group,
    ):
        machine.within = group.within
        with world, world.client() as client:
            client.create_user("ann")
            key = client.create_access_key(user="ann")
            root, other = (
                Account(machine.s3_url, ACCESS, SECRET),
                Account(machine.s3_url, key.access_key, key.secret_key),
            )
            figures = scene(root, other, films, disks, group, look)
            record_property(f"Atoll in {limit_bytes / 1e6:,.0f} MB", figures)
            look()
            metrics = machine.call("GET", "/metrics").body.decode()
    passed_by = re.findall(
        r'(?m)^atoll_(?:chunk_events|hints)_total.event="(?:puts_as_copies|fallbacks|unconfirmed|kept)".*',
        metrics,
    )
    assert len(passed_by) == 4 * count and not [line for line in passed_by if float(line.split()[-1])]
    assert "the kernel may kill" not in machine.log
    assert not faults


def test_serve_warns_of_too_little_memory(tmp_path: Path) -> None:
    world = MachineWorld(tmp_path)
    with memory_group(BASE_BYTES + DISK_BYTES - MB) as group:
        world.machines[0].within = group.within
        with world:
            assert world.machines[0].log.count("the kernel may kill") == 1
