"""A small file is replaced atomically and durably."""

from peer.storage.durable import write_file
from tests.support.storage.durability import Durability


def test_a_power_cut_leaves_the_old_content_or_the_new(tmp_path):
    (path := tmp_path / "peer.json").write_bytes(b"old")
    durability = Durability(tmp_path)
    with durability.recording():
        write_file(path, b"new")
    assert {tree[path] for tree in durability.trees_now()} == {b"new"}
    assert {tree[path] for tree in durability.power_cuts()} == {b"old", b"new"}
