"""How fast one download is from four modelled hard disks, each of which reads 180 MB a second."""

import time

import pytest

from tests.support.cluster.tools import MIB, content
from tests.support.effort import few
from tests.support.storage.spindles import BUCKET, nas

pytestmark = pytest.mark.figures


@pytest.mark.parametrize("options", [(), ("--code", "2+2")], ids=["copies", "2+2"])
def test_one_download_uses_all_disks(tmp_path, options, record_property):
    body, path = content(0, few(192, 512) * MIB), f"{BUCKET}/film"
    with nas(tmp_path, *options) as box:
        box.account.do("PUT", path, body=body)
        box.world.wait_healthy()
        for disk in box.disks:
            disk.drop_cache()
        before, began_s = [disk.work for disk in box.disks], time.monotonic()
        received = box.account.do("GET", path).body
        took_s = time.monotonic() - began_s
        works = [(disk.work, then) for disk, then in zip(box.disks, before, strict=True)]
    busiest_s = max(now.busy_s - then.busy_s for now, then in works)
    shares = [(now.read_bytes - then.read_bytes) / len(body) for now, then in works]
    record_property("MB a second", round(len(body) / 1e6 / took_s))
    record_property("MB per second of the busiest disk's time", round(len(body) / 1e6 / busiest_s))
    record_property("shares of the disks", ", ".join(f"{share:.0%}" for share in shares))
    assert received == body and max(shares) < 0.45
