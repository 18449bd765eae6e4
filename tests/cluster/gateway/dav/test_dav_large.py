"""Large files through WebDAV."""

from itertools import chain, repeat

import pytest

from tests.support.cluster.throughput import BUCKET, Servers, in_turns
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.dav.client import Dav, basic
from tests.support.effort import few
from tests.support.s3.comparison import Account
from tools.lab.bench.sources import Heads, Put

pytestmark = pytest.mark.figures


class DavHeads(Heads):
    def of_object(self, method, name, endpoint, length=None):
        return (
            f"{method} /dav/{self.bucket}/{name} HTTP/1.1\r\nHost: {endpoint.header}\r\n"
            f"Authorization: {basic(f'{self.access_key}:{self.secret_key}')}\r\nContent-Length: {length or 0}\r\n\r\n"
        ).encode()


class DavServers(Servers):
    def __post_init__(self):
        """The bucket exists."""

    @property
    def _heads(self):
        return DavHeads(BUCKET, self.accounts[0].access, self.accounts[0].secret)


def test_large_files_are_as_fast_as_through_s3(large_path, record_property, monkeypatch):
    monkeypatch.setattr(Put, "want", (200, 201))
    with ClusterWorld(large_path, 3) as world:
        s3 = Servers.of(world)
        accounts = [Account(world.api_url(peer), *world.credentials) for peer in range(3)]
        dav = DavServers(accounts, s3.pids, s3.names, s3._serial)  # no content is stored twice
        rates = {
            "put": in_turns(s3.put, dav.put, rounds=few(2, 5)),
            "get": in_turns(s3.get, dav.get, rounds=few(5, 9)),
        }
    for name, (by_s3, by_dav) in rates.items():
        record_property(f"{name}, MB per CPU-second", f"S3 {by_s3:.0f}, WebDAV {by_dav:.0f}")
    assert all(by_dav >= 0.9 * by_s3 for by_s3, by_dav in rates.values()), rates


def test_one_put_stores_more_than_5_gib(large_path):
    block, blocks = content(1, MIB), 5 * 1024 + 1
    with ClusterWorld(large_path, 1, replicas=1) as world, world.client() as client:
        client.create_bucket("box", shards=1)
        dav, size = Dav(world.api_url(), ":".join(world.credentials)), blocks * MIB + 3
        body = chain(repeat(block, blocks), [b"end"])
        assert dav.ask("PUT", "box/a", body, x_expected_entity_length=str(size)).status == 201
        assert dav.ask("GET", "box/a", range=f"bytes={size - MIB - 3}-").body == block + b"end"
