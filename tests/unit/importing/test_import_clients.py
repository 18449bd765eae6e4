"""`atoll import` of what other programs have stored, and with the keys that they use."""

import re
from base64 import b64encode
from hashlib import md5

import pytest

from atoll.errors import Denied
from peer.base.filetimes import modified_ns
from tests.support.importing.world import both, moved, new, old
from tools.importing.histories import history

__all__ = ["both", "new", "old"]
DENIED = 403, b"<Error><Code>AccessDenied</Code><Message>Access Denied.</Message></Error>"
TIMES = [
    ({"s3cmd-attrs": "atime:5/mode:33188/mtime:1577836800"}, 1577836800 * 10**9),
    ({"mc-attrs": "atime:5#1/mode:33188/mtime:1577836800#500"}, 1577836800 * 10**9 + 500),
    ({"mc-attrs": "mtime:5", "mtime": "7"}, 7 * 10**9),
]


def with_two_equal_versions(store, metadata):
    store.create("box")
    store.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    for _ in range(2):
        store.put("box", "k", Metadata=metadata)


def metadata_of(store):
    return store.ask("head_object", Bucket="box", Key="k")["Metadata"]


def assert_nothing_is_copied_again(old, new):
    before = history(new.place, "box", "k", versions=True)
    assert moved(old, new, "box") == 0
    assert history(new.place, "box", "k", versions=True) == before and len(before) == 2


@pytest.mark.parametrize(("metadata", "time_ns"), TIMES)
def test_a_copy_has_the_files_own_time(old, new, metadata, time_ns):
    with_two_equal_versions(old, metadata)
    assert moved(old, new, "box") == 0
    assert modified_ns({"mtime": metadata_of(new)["mtime"]}, 0) == time_ns  # rclone reads only this entry
    assert_nothing_is_copied_again(old, new)


def test_a_copy_with_the_time_of_its_upload_still_matches(old, new, monkeypatch):
    """Atoll 0.36 made such copies."""
    with_two_equal_versions(old, TIMES[0][0])
    with monkeypatch.context() as patch:
        patch.setattr("tools.importing.descriptions.stated_time", lambda _: None)
        assert moved(old, new, "box") == 0
    assert_nothing_is_copied_again(old, new)


def test_a_copy_matches_without_the_stale_md5_of_its_original(old, new, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("peer.objects.store.without_stale_md5", lambda metadata, _: metadata)
        with_two_equal_versions(old, {"md5chksum": b64encode(md5(b"earlier").digest()).decode()})
    assert moved(old, new, "box") == 0
    assert "md5chksum" in metadata_of(old) and "md5chksum" not in metadata_of(new)
    assert_nothing_is_copied_again(old, new)


def test_a_key_that_may_only_list_and_get_copies_the_latest_versions(old, new, capsys):
    with_two_equal_versions(old, {})
    old.ask("put_object_acl", Bucket="box", Key="k", ACL="public-read")
    old.meddle = lambda _, path: None if re.fullmatch(r"/box\?list-type=2.*|/box/k", path) else DENIED
    for versions in (None, True):
        with pytest.raises(Denied, match=r"GetBucketVersioning is refused: .* --latest"):
            moved(old, new, "box", versions=versions)
    for _ in range(2):
        assert moved(old, new, "box", versions=False) == 7  # the settings could not be compared
        assert new.keys("box") == {"k": 5} and new.copied == 1
    said = capsys.readouterr().err
    assert "not copied: object lock: GetObjectLockConfiguration is refused" in said
    assert len(new.ask("get_object_acl", Bucket="box", Key="k")["Grants"]) == 1


def test_keys_that_are_named_like_folders_get_one_warning(old, new, capsys, monkeypatch):
    monkeypatch.setattr("tools.importing.passes.is_minio", lambda *_: True)
    old.create("box")
    for key in ("config", "data/00/00ab", "keys/12cd"):
        old.put("box", key)
    assert moved(old, new, "box") == 0
    assert capsys.readouterr().err.count("named like folders") == 1
