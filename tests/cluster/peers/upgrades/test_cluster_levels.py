"""Which versions of Atoll can join a ring, before and after `atoll ring upgrade`."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from peer.accounts.tables import IDENTITY_LEVEL
from ring.epoch import CLUSTER_KEY_LEVEL
from ring.levels import CODES_LEVEL, CONTENT_LEVEL, READS, SHARES_LEVEL, needs
from tests.support.backup.drills import s3_of
from tests.support.cluster.steps import is_refused
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import (
    BEFORE_CLOSED,
    BEFORE_CODES,
    BEFORE_CONTENT,
    BEFORE_DIGESTS,
    BEFORE_IDENTITY,
    BEFORE_INVENTORIES,
    BEFORE_MOVES,
    BEFORE_ROTATION,
    BEFORE_SEEKS,
    BEFORE_SERIALS,
    BEFORE_SERVE,
    BEFORE_SHARE_IDS,
    BEFORE_SHARES,
    BEFORE_TAGS,
    BEFORE_TLS_VERSION,
    RELEASED,
    earlier_code,
    replace_code,
    runs,
)
from tests.support.s3.customer_keys import SSE_C
from tests.support.waiting import wait_until


def database_format(world: ClusterWorld, peer: int) -> int:
    """The format number of a peer's database."""
    with closing(sqlite3.connect(world.place(peer).directory / "rows" / "atoll.db")) as connection:
        return int(connection.execute("pragma user_version").fetchone()[0])


def refuses_new_content(world: ClusterWorld) -> None:
    s3 = s3_of(world)
    s3.create_bucket(Bucket="early")
    s3.put_object(Bucket="early", Key="a", Body=b"a")
    for words in (("set", "early", "--compress"), ("website", "early", "--publish")):
        refused = world.atoll("bucket", *words)
        assert refused.returncode != 0 and "`atoll ring upgrade`" in refused.stderr and not refused.stdout
    for new in (SSE_C, {"StorageClass": "STANDARD_IA"}, {"WebsiteRedirectLocation": "/a"}):
        copy = partial(s3.copy_object, CopySource="early/a", MetadataDirective="REPLACE")
        for write in (s3.put_object, s3.create_multipart_upload, copy):
            with pytest.raises(ClientError, match="`atoll ring upgrade`"):
                write(Bucket="early", Key="b", **new)
    with pytest.raises(ClientError, match="NoSuchBucketPolicy"):
        s3.get_bucket_policy(Bucket="early")


@pytest.mark.parametrize(
    ("commit", "level"),
    [
        (RELEASED, 1),
        pytest.param(BEFORE_SERVE, 3, marks=pytest.mark.slow),
        pytest.param(BEFORE_CODES, 4, marks=pytest.mark.slow),
        pytest.param(BEFORE_IDENTITY, 5, marks=pytest.mark.slow),
        pytest.param(BEFORE_INVENTORIES, 6, marks=pytest.mark.slow),
        pytest.param(BEFORE_SEEKS, 6, marks=pytest.mark.slow),
        pytest.param(BEFORE_ROTATION, 7, marks=pytest.mark.slow),
        pytest.param(BEFORE_SHARES, 8, marks=pytest.mark.slow),
        pytest.param(BEFORE_CONTENT, 9, marks=pytest.mark.slow),
        pytest.param(BEFORE_SERIALS, 10, marks=pytest.mark.slow),
        pytest.param(BEFORE_TLS_VERSION, 11, marks=pytest.mark.slow),
        pytest.param(BEFORE_MOVES, 12, marks=pytest.mark.slow),
        pytest.param(BEFORE_CLOSED, 13, marks=pytest.mark.slow),
        pytest.param(BEFORE_TAGS, 14, marks=pytest.mark.slow),
        pytest.param(BEFORE_DIGESTS, 15, marks=pytest.mark.slow),
        pytest.param(BEFORE_SHARE_IDS, 16, marks=pytest.mark.slow),
    ],
    ids=[
        "0.2.0",
        "0.8.0",
        "0.9.0",
        "0.11.0",
        "0.12.0",
        "0.13.0",
        "0.14.0",
        "0.15.0",
        "0.16.0",
        "0.17.0",
        "0.18.0",
        "0.19.0",
        "0.20.2",
        "0.22.0",
        "0.34.1",
        "0.35.0",
    ],
)
def test_an_earlier_version_can_join_only_until_the_ring_is_upgraded(
    tmp_path: Path, commit: str, level: int
) -> None:
    """Goal: in a ring of a lower level, peers of the earlier and the current version can join each other. The upgrade is
    refused while a member runs the earlier version. After it no peer of the earlier version can start, neither as a new
    member nor on its former directory."""
    earlier = earlier_code(tmp_path / "earlier", commit)
    newest = needs(READS).database
    world = ClusterWorld(tmp_path / "peers", 4, options=["--partition-power", "8"])
    with closing(world):
        for peer, code in ((0, earlier), (1, None)):  # the current version joins the earlier one
            world.code = code
            world.start(peer)
            world.wait_ready(peer)
            assert runs(world, peer, code)
        replace_code(world, 0, None)
        world.code = earlier
        world.start(2)  # the earlier version joins the current one
        world.wait_ready(2)
        wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "healthy", 60.0)
        shown = world.json_of("/v1/cluster")
        assert (shown["format_level"], shown["upgrade_to"]) == (level, None)
        refused = world.atoll("ring", "upgrade", "--yes")
        assert refused.returncode == 6 and "peer-3 (version " in refused.stderr
        assert "peer-1" not in refused.stderr and world.json_of("/v1/cluster")["format_level"] == level

        replace_code(world, 2, None)
        wait_until(lambda: world.json_of("/v1/cluster")["upgrade_to"] == READS, "an upgrade is possible")
        assert "`atoll ring upgrade`" in world.atoll("status").stdout
        assert "`atoll ring upgrade`" in world.atoll("ring", "show").stdout
        planned = json.loads(world.atoll("ring", "upgrade", "--plan", "-o", "json").stdout)
        assert (planned["applied"], planned["copies"]) == (False, 0)
        assert [database_format(world, peer) for peer in range(3)] == [needs(level).database] * 3
        if level < CODES_LEVEL:
            uncoded = world.atoll("ring", "set-code", "2+1", "--yes")
            assert uncoded.returncode == 6 and "run `atoll ring upgrade` first" in uncoded.stderr
        if level < IDENTITY_LEVEL:
            early = world.atoll("key", "root", "--replace", "--yes")
            assert early.returncode != 0 and "`atoll ring upgrade`" in early.stderr and not early.stdout
        if level < CLUSTER_KEY_LEVEL:
            kept = world.atoll("ring", "rotate-key", "--yes")
            assert kept.returncode != 0 and "`atoll ring upgrade`" in kept.stderr and not kept.stdout
        if level < SHARES_LEVEL:
            unshared = world.atoll("share", "photos/", "--with", "ann")
            assert (
                unshared.returncode != 0 and "`atoll ring upgrade`" in unshared.stderr and not unshared.stdout
            )
        if level == CONTENT_LEVEL - 1:
            refuses_new_content(world)
        assert world.atoll("ring", "upgrade", "--yes").returncode == 0
        for peer in range(3):
            wait_until(lambda peer=peer: database_format(world, peer) == newest, "its database is upgraded")  # type: ignore[misc]
            assert world.json_of("/v1/cluster/ring", peer=peer)["format_level"] == READS
        assert world.atoll("ring", "upgrade", "--yes").returncode == 0, "said twice is once"

        is_refused(
            world, 3, earlier, "runs an old version of Atoll, which cannot read what this cluster stores"
        )
        world.stop(2)
        is_refused(world, 2, earlier, f"format {newest}, this one reads 3")
        world.code = None
        for peer in (2, 3):
            world.start(peer)
            world.wait_ready(peer)
