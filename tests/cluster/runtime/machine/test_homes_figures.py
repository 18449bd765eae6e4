"""Three homes, 40 ms apart, beside Garage (docs/benchmarks.md). boto3 runs in the first home."""

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median

import boto3
import pytest
from botocore.config import Config

from tests.support.cluster.machine_world import ACCESS, SECRET
from tests.support.effort import few
from tests.support.importing.other_stores import garage_in_homes
from tests.support.network.homes import in_homes, internet
from tests.support.network.internet import Internet
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

pytestmark = pytest.mark.figures
PHOTO_BYTES, SMALL_BYTES, UPLOADERS = 3_000_000, 4096, 4
SECONDS = few(4, 12)
"""The photos fill an uplink once for about so long."""
QUIET_BYTES_PER_S = 100_000


@contextmanager
def store(kind: str, directory: Path, net: Internet) -> Iterator[Account]:
    if kind == "garage":
        with garage_in_homes(directory, net) as key:
            yield key
    else:
        with in_homes(directory, net, options=["--code", "off" if kind == "copies" else kind]) as world:
            yield Account(world.machines[0].s3_url, ACCESS, SECRET)


def took_ms(act: Callable[[], object]) -> float:
    began_s = time.perf_counter()
    act()
    return 1000 * (time.perf_counter() - began_s)


def settled_bytes(net: Internet) -> int:
    """What has passed all uplinks once the copies that were made after the answers have arrived."""

    def is_quiet() -> bool:
        before = net.sent_bytes()
        time.sleep(3)
        return net.sent_bytes() - before < 3 * QUIET_BYTES_PER_S

    wait_until(is_quiet, "the lines are quiet")
    return net.sent_bytes()


@pytest.mark.parametrize("kind", ["garage", "copies", "4+2"])
@pytest.mark.parametrize("mbit", [20, 100])
def test_three_homes(
    tmp_path: Path, record_property: Callable[[str, object], None], mbit: int, kind: str
) -> None:
    photos = [os.urandom(PHOTO_BYTES) for _ in range(max(UPLOADERS, SECONDS * mbit * 125_000 // PHOTO_BYTES))]
    total = len(photos) * PHOTO_BYTES
    with internet(mbit=mbit) as net, store(kind, tmp_path, net) as key, ThreadPoolExecutor(UPLOADERS) as pool:
        config = Config(retries={"total_max_attempts": 1}, request_checksum_calculation="when_required")
        s3 = boto3.client(
            "s3", key.region, endpoint_url=key.url, aws_access_key_id=key.access, aws_secret_access_key=key.secret,
            config=config,
        )  # fmt: skip
        s3.create_bucket(Bucket="home")

        def put(name: object, data: bytes) -> None:
            s3.put_object(Bucket="home", Key=str(name), Body=data)

        def get(name: object) -> bytes:
            return s3.get_object(Bucket="home", Key=str(name))["Body"].read()

        put("small", os.urandom(SMALL_BYTES))
        small = {
            "put": lambda: put(f"new/{os.urandom(8).hex()}", os.urandom(SMALL_BYTES)),
            "get": partial(get, "small"),
            "list": partial(s3.list_objects_v2, Bucket="home", Prefix="small"),
        }
        for name, act in small.items():
            record_property(f"small {name}, ms", round(median(took_ms(act) for _ in range(21))))

        before, began_s = settled_bytes(net), time.perf_counter()
        uploads = [pool.submit(put, number, photo) for number, photo in enumerate(photos)]
        ended_s, beside = list[float](), {"get": [], "put": []}
        for upload in uploads:
            upload.add_done_callback(lambda _: ended_s.append(time.perf_counter()))
        while len(ended_s) < len(uploads):
            for name, times in beside.items():
                times.append(took_ms(small[name]))
            time.sleep(0.3)
        assert not any(upload.exception() for upload in uploads)
        for name, times in beside.items():
            record_property(f"small {name} beside uploads, ms", round(median(times)))
        record_property("upload, crossings", round((max(ended_s) - began_s) * mbit * 125_000 / total, 2))
        uploaded = settled_bytes(net)
        record_property("bytes between homes for a byte uploaded", round((uploaded - before) / total, 2))

        began_s = time.perf_counter()
        assert list(pool.map(get, range(len(photos)))) == photos
        record_property(
            "download, crossings", round((time.perf_counter() - began_s) * mbit * 125_000 / total, 2)
        )
        record_property(
            "bytes between homes for a byte downloaded", round((settled_bytes(net) - uploaded) / total, 2)
        )
