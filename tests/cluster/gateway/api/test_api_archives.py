"""Zip archives over HTTP: which objects and names are in them, and how a client notices an incomplete one."""

import contextlib
import http.client
import io
import json
import os
import zipfile
from typing import Any
from urllib.parse import quote

import pytest

from tests.support.api.steps import put
from tests.support.cluster.world import ClusterWorld

FILES = {
    "2026/Lofoten/a b.txt": b"one", "2026/Lofoten/A b.txt": b"two", "2026/Lofoten/raw/large": os.urandom(300_000),
    "2026/film": os.urandom(9_000_000), "2026/film/../x": b"three", "2026/other": b"four", "2027/": b"", "2028/": b"",
    "2028/y": b"five",
}  # fmt: skip


def planned(cluster: ClusterWorld, bucket: str, **asked: Any) -> dict[str, Any]:
    """Request an archive, and return the answer with its address."""
    answer = cluster.call("POST", "/v1/archives", json.dumps({"bucket": bucket, **asked}).encode())
    assert answer.status == 200, answer
    told: dict[str, Any] = answer.json
    return told


def fetched(cluster: ClusterWorld, path: str, peer: int = 1) -> dict[str, bytes]:
    """Download an archive; return the contents by name."""
    answer = cluster.call("GET", path, peer=peer)
    assert answer.status == 200 and len(answer.body) == int(answer.headers["content-length"])
    with zipfile.ZipFile(io.BytesIO(answer.body)) as found:
        assert found.testzip() is None
        return {name: found.read(name) for name in found.namelist()}


def test_an_archive_holds_every_selected_object_and_empty_folder(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: an archive has every selected object, whole, and empty folders, through any peer. Names that some disks cannot
    keep are changed."""
    for key, data in FILES.items():
        put(cluster, bucket, quote(key, safe=""), data)
    told = planned(cluster, bucket)
    assert (told["objects"], told["bytes"]) == (len(FILES) - 1, sum(map(len, FILES.values())))
    assert told["path"].startswith(f"/v1/archives/{bucket}.zip?") and told["for_s"] is None
    found = fetched(cluster, told["path"])
    assert sorted(found.values()) == sorted([*FILES.values(), found["Names that were changed.txt"]])[1:]
    assert found["2026/film (2)"] == FILES["2026/film"] and found["2026/film/._/x"] == b"three"
    assert found["2027/"] == b"" and "2028/" not in found
    part = planned(cluster, bucket, prefix="2026/", names=["Lofoten/", "other"], title="Süd")
    assert part["path"].startswith("/v1/archives/S%C3%BCd.zip?")
    found = fetched(cluster, part["path"], 2)
    assert sorted(found) == [
        "Lofoten/A b.txt",
        "Lofoten/a b (2).txt",
        "Lofoten/raw/large",
        "Names that were changed.txt",
        "other",
    ]
    assert found["Lofoten/raw/large"] == FILES["2026/Lofoten/raw/large"]
    head = cluster.call("HEAD", part["path"])
    assert (
        int(head.headers["content-length"]) == part["length"]
        and "S%C3%BCd.zip" in head.headers["content-disposition"]
    )
    for wrong in ({"prefix": "2029/"}, {"names": ["none"]}):
        assert (
            cluster.call("POST", "/v1/archives", json.dumps({"bucket": bucket, **wrong}).encode()).status
            == 404
        )
    many = {"bucket": bucket, "names": [os.urandom(9).hex() for _ in range(900)]}
    refused = cluster.call("POST", "/v1/archives", json.dumps(many).encode())
    assert refused.json["error"]["code"] == "SelectionTooLarge"
    assert cluster.call("GET", f"/v1/archives/a.zip?bucket={bucket}&names=xyz").status == 400


def test_the_address_of_a_long_selection_names_the_objects_left_out(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: if the selected names are too long for an address, the address names the objects left out instead."""
    names = [os.urandom(450).hex() for _ in range(20)]
    for name in (*names, "left out", "folder/left out"):
        put(cluster, bucket, "all/" + quote(name), b"x")
    told = planned(cluster, bucket, prefix="all/", names=names)
    assert "but=" in told["path"] and told["objects"] == len(fetched(cluster, told["path"])) - 1 == len(names)


@pytest.mark.parametrize("others", [[], ["left out"]])
def test_a_long_selection_has_no_name_that_was_added_since(
    cluster: ClusterWorld, bucket: str, others: list[str]
) -> None:
    """Goal: ARCHIVE-5. New names are left out, and the archive is refused if the selected ones cannot be told from them."""
    names = [os.urandom(450).hex() for _ in range(20)]
    for name in (*names, *others, "", "folder/old"):
        put(cluster, bucket, "all/" + quote(name), b"x")
    path = planned(cluster, bucket, prefix="all/", names=[*names, "folder/"])["path"]
    put(cluster, bucket, f"all/{names[0]}", b"replaced")
    assert b"replaced" in fetched(cluster, path).values()
    path = planned(cluster, bucket, prefix="all/", names=[*names, "folder/"])["path"]
    for name in ("added", "added/file"):
        put(cluster, bucket, f"all/{name}", b"added")
    found = fetched(cluster, path)
    del found["Names that were changed.txt"]
    assert "but=" in path and sorted(found.values()) == [b"replaced", *[b"x"] * 20]
    cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/all/{names[1]}")
    assert cluster.call("GET", path).code == "SelectionChanged"


def test_a_selected_or_excluded_name_with_a_zero_byte_stays_one_name(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a name with a zero byte, which keys may have, stays one name in the address, whether it is selected or left
    out."""
    long = [os.urandom(450).hex() for _ in range(20)]
    for name in ("a", "b", "a\0b", *long):
        put(cluster, bucket, quote(name), name.encode())
    for names, parameter in ((["a\0b"], "names="), (["a", "b", *long], "but=")):
        path = planned(cluster, bucket, names=names)["path"]
        found = fetched(cluster, path)
        found.pop("Names that were changed.txt", None)
        assert parameter in path and sorted(found.values()) == sorted(name.encode() for name in names)


def test_a_download_ends_short_if_an_object_is_deleted_before_its_turn(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: if an object is deleted before its turn in the archive, the answer ends short of its Content-Length."""
    put(cluster, bucket, "a", os.urandom(1 << 20) * 64)
    for number in range(40):
        put(cluster, bucket, f"b{number}", b"x")
    connection = http.client.HTTPConnection(cluster.api_url(0).removeprefix("http://"), timeout=120)
    with contextlib.closing(connection):
        connection.request(
            "GET", planned(cluster, bucket)["path"], headers={"Authorization": cluster.authorization}
        )
        answer = connection.getresponse()  # the peer cannot send on until this client reads
        assert cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/b9").status == 204
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            answer.read()
