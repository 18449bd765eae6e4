"""What each operation costs a NAS whose databases outgrow its memory, at two sizes that are a factor of ten apart.

SCALE_OBJECTS names other sizes. SCALE_IMAGES is a folder in which the built disks are kept for later runs.
"""

import json
import os
import random
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.cluster.throughput import store_through
from tests.support.effort import FULL
from tests.support.scale.filling import CHUNKS_AN_OBJECT, body_of, key_of
from tests.support.scale.full_nas import CACHED_PART, SAMPLE, FullNas, build, full_nas, wait_idle, wait_long
from tests.support.storage.spindles import BUCKET, spindles

pytestmark = [pytest.mark.figures, pytest.mark.timeout(4 * 3600)]
SIZES = os.environ.get("SCALE_OBJECTS", "100000 1000000" if FULL else "5000").split()
Measure = Callable[[str, float, Callable[[], object]], None]


@pytest.fixture(scope="module", params=SIZES)
def images(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    home = tmp_path_factory.mktemp("build")
    folder = Path(os.environ.get("SCALE_IMAGES", home), request.param)
    build(folder, home, int(request.param))
    yield folder
    shutil.rmtree(home)


@pytest.fixture
def nas(images: Path, tmp_path: Path) -> Iterator[FullNas]:
    with full_nas(images, tmp_path, int(images.name)) as nas:
        yield nas


@pytest.fixture
def measure(nas: FullNas, record_property: Callable[[str, object], None]) -> Measure:
    def measure(what: str, count: float, action: Callable[[], object]) -> None:
        record_property(what, line := nas.cost(action).each(count))
        print(f"\n{nas.objects:,} objects: {what}, {line}", flush=True)

    return measure


def read_back(nas: FullNas, count: int) -> None:
    for number in random.choices(range(nas.objects - nas.sample), k=count):
        assert nas.account.do("GET", f"{BUCKET}/{key_of(number)}").body == body_of(BUCKET, number)


def test_restart(nas: FullNas, measure: Measure, record_property: Callable[[str, object], None]) -> None:
    record_property(
        "bytes of all databases for an object", CACHED_PART * nas.meter.cache_bytes // nas.objects
    )
    measure("a clean start", 1, nas.start)
    read_back(nas, 20)


def test_crash(nas: FullNas, measure: Measure) -> None:
    nas.start()
    nas.machine.kill()
    nas.stop()
    measure("a start after a crash", nas.objects, nas.start)
    read_back(nas, 20)


def test_garbage_walk(nas: FullNas, measure: Measure) -> None:
    def walk() -> None:
        nas.order("resume", "garbage")
        nas.run_pass("garbage")

    nas.start()
    measure("the garbage walk, a reference", 3 * CHUNKS_AN_OBJECT * nas.objects, walk)
    assert not any(nas.details("garbage", "dropped"))
    read_back(nas, 20)


def test_requests(nas: FullNas, measure: Measure) -> None:
    def put(number: int) -> None:
        nas.account.do("PUT", f"{BUCKET}/{key_of(number)}.new", body=os.urandom(100_000))

    def list_pages() -> None:
        for number in random.sample(range(nas.objects // 2), 20):
            page = nas.account.do("GET", BUCKET, {"list-type": "2", "start-after": key_of(number)})
            assert page.body.count(b"<Key>") == 1000

    nas.start()
    read_back(nas, nas.objects // 200)  # caches the upper levels of the tables
    measure("a get", 300, lambda: read_back(nas, 300))
    with ThreadPoolExecutor(16) as clients:
        numbers = random.sample(range(nas.objects), 500)
        measure("a put of 100 kB, 16 at once", len(numbers), lambda: list(clients.map(put, numbers)))
    measure("a page of a listing", 20, list_pages)


def test_scrub(nas: FullNas, measure: Measure) -> None:
    nas.start()
    measure("scrub", nas.objects, lambda: nas.run_pass("scrub"))
    assert not any(nas.details("scrub", "bad_chunks") + nas.details("scrub", "bad_rows"))
    measure("the checks that follow, without garbage", nas.objects, lambda: wait_idle(nas.world))


def test_replaced_disk(nas: FullNas, measure: Measure) -> None:
    def rebuild() -> None:
        nas.machine.start().wait_ready()
        remove = ("node", "remove", "m1-disk4", "--confirm", "m1-disk4")
        wait_long(lambda: nas.world.atoll(*remove).returncode == 0, "the old disk is removed")
        wait_idle(nas.world)

    nas.disks[-1].replace()
    measure("a replaced disk", nas.objects, rebuild)
    read_back(nas, 20)


def test_new_disk(nas: FullNas, measure: Measure, tmp_path: Path) -> None:
    with spindles(tmp_path / "spare", [nas.machine.new_disk(5)], paced=False) as (fifth,):
        nas.disks.append(fifth)
        nas.machine.disks.append(fifth.path)
        try:
            measure("a fifth disk", nas.objects, nas.start)
            read_back(nas, 20)
        finally:
            nas.machine.kill()


def test_recoding(nas: FullNas, measure: Measure) -> None:
    def recode() -> None:
        nas.atoll("ring", "set-code", "2+2", "--yes")
        wait_long(
            lambda: (nas.machine.json_of("/v1/cluster").get("coding") or {}).get("done"), "all is coded"
        )

    nas.start()
    measure("recoding", nas.objects, recode)
    assert nas.account.do("GET", f"{BUCKET}/{key_of(1)}").body == body_of(BUCKET, 1)


def test_adoption(nas: FullNas, measure: Measure) -> None:
    for file in (nas.disks[-1].path / "rows").iterdir():
        file.unlink()
    measure("a lost database", nas.objects, nas.start)
    read_back(nas, 20)


def test_walks_of_a_bucket(nas: FullNas, measure: Measure, tmp_path: Path) -> None:
    def search() -> None:  # the web UI lists all names, and matches them itself
        with nas.world.client() as client:
            assert sum(1 for _ in client.list(BUCKET, prefix="000/")) == in_folder

    def apply_rules() -> None:
        rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 3650}}
        (tmp_path / "rules").write_text(json.dumps({"Rules": [rule]}))
        nas.atoll("bucket", "lifecycle", BUCKET, "--set", str(tmp_path / "rules"))
        nas.run_pass("upkeep")

    in_folder = min(20_000, nas.objects - nas.sample)
    nas.start()
    measure("a search", in_folder, search)
    nas.stop()
    nas.start()
    measure("du of all buckets", 1, lambda: nas.atoll("du"))
    measure("du of a folder", in_folder, lambda: nas.atoll("du", f"{BUCKET}/000/"))
    measure("lifecycle rules", nas.objects, apply_rules)


def test_backup(nas: FullNas, measure: Measure, tmp_path: Path) -> None:
    def catch_up() -> None:
        nas.atoll("backup", "status", "usb", "--wait", exit_code=7)  # it leaves out a bucket

    def measure_cold(what: str, *words: str) -> None:
        nas.stop()
        measure(what, nas.sample, lambda: nas.atoll("backup", *words, "--from", target))

    target = str(nas.usb.path)
    add = ("backup", "add", "usb", SAMPLE, "--to", target, "--plain")
    nas.start()
    measure("the first backup", nas.sample, lambda: (nas.atoll(*add), catch_up(), wait_idle(nas.world)))
    nas.stop()
    measure("a clean start, until the backup is complete", 1, lambda: (nas.start(), catch_up()))
    measure("a comparison, and 200 keys read back", nas.sample, lambda: nas.atoll("backup", "check", "usb"))
    measure_cold("backup ls -r", "ls", "-r", SAMPLE)
    measure_cold("backup check --all", "check", "--all")
    measure_cold("backup get -r", "get", "-r", f"{SAMPLE}/", str(tmp_path / "got"))
    assert (tmp_path / "got" / key_of(7)).read_bytes() == body_of(SAMPLE, 7)
    nas.stop()
    nas.start()
    restore = ("backup", "restore", SAMPLE, "--from", target, "--into", "restored", "--yes")
    measure("a restore", nas.sample, lambda: nas.atoll(*restore))
    assert nas.account.do("GET", f"restored/{key_of(7)}").body == body_of(SAMPLE, 7)


def test_backup_of_larger_files(nas: FullNas, measure: Measure, images: Path) -> None:
    target, keys = str(nas.usb.path), [key_of(number) for number in range(1000)]
    nas.start()
    nas.account.do("PUT", "photos")
    store_through([nas.account], "photos", keys, 100_000)
    body = nas.account.do("GET", f"photos/{keys[7]}").body
    nas.atoll("backup", "add", "usb", "photos", "--to", target, "--plain")
    nas.atoll("backup", "status", "usb", "--wait", exit_code=7)
    nas.stop()
    for disk in nas.disks:  # or the cluster would have the chunks already
        disk.load(images / disk.path.name)
    nas.start()
    restore = ("backup", "restore", "photos", "--from", target, "--yes")
    measure("a restore of files of 100 kB", len(keys), lambda: nas.atoll(*restore))
    assert nas.account.do("GET", f"photos/{keys[7]}").body == body
