"""Goal: no way to move a folder splits it because one new key is too long."""

from pathlib import Path

import pytest

from atoll.client import Invalid
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld


def test_a_move_is_refused_beforehand(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld, bucket: str
) -> None:
    atoll, keys = Atoll(tmp_path, monkeypatch), ["a/1", "a/" + "é" * 510]
    atoll.use_real(cluster)
    with cluster.client() as client:
        for key in keys:
            client.put(bucket, key, b"x")
        for call in (client.preview_move, client.start_move):
            with pytest.raises(Invalid, match="1,025 bytes"):
                call(bucket, {"a/": "éé/"})
        folder = "-r", f"{bucket}/a"
        for words in (
            folder,
            (*folder, "--rename"),
            (*folder, "--rename", "-o", "json"),
            [f"{bucket}/{key}" for key in keys],
        ):
            refused = atoll("mv", *words, f"{bucket}/éé/")
            assert refused.code and "nothing was moved" in refused.err
        assert [one.key for one in client.list(bucket)] == keys
        assert atoll("mv", *folder, "--rename", f"{bucket}/abc").code == 0
