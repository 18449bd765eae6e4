"""Rewinds and listings with `at` after old versions were removed for good (PAST-2, REWIND-5)."""

import pytest

from tests.support.api.rewinds import Drive, now, told
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto


@pytest.fixture
def drive(cluster: ClusterWorld, bucket: str) -> Drive:
    return Drive.versioned(cluster, bucket)


def test_a_file_whose_version_is_gone_stays_and_the_rest_goes_back(drive: Drive) -> None:
    drive.put("gap", b"before")
    for key in ("deleted", "gap", "intact", "later gap", "overwritten", "saved"):
        drive.put(key, f"{key} then".encode())
    then = now()
    drive.delete("deleted")
    drive.delete("saved")
    for key in ("gap", "intact", "later gap", "later gap", "new", "new", "overwritten", "saved"):
        drive.put(key, b"today")
    for key in ("deleted", "gap", "later gap", "new", "overwritten"):
        drive.forget(key, 1)
    drive.forget("saved", 2, 1)
    lost = ["deleted", "gap", "overwritten", "saved"]
    [page] = drive.pages(at=then)
    assert [one["key"] for one in page["missing"]] == lost
    assert [one["key"] for one in page["objects"]] == ["intact", "later gap"]
    expected = dict.fromkeys(lost, "PastUnknown") | {
        "intact": "changes",
        "later gap": "changes",
        "new": "goes",
    }
    assert told(drive.run(then)[1]) == expected == drive.rewind(then)
    assert drive.contents() == dict.fromkeys(lost[1:], b"today") | {
        "intact": b"intact then",
        "later gap": b"later gap then",
    }


def test_a_file_that_was_restored_since_stays(drive: Drive) -> None:
    drive.put("a", b"then")
    then = now()
    drive.delete("a")
    assert drive.rewind(then) == {"a": "returns"}
    drive.forget("a", 2, 1)
    assert drive.rewind(then) == {"a": "PastUnknown"}


@pytest.mark.parametrize("how", ["rename", "rename, and expiry", "move", "copy and delete"])
def test_a_file_stays_under_its_new_name_if_the_old_one_cannot_come_back(drive: Drive, how: str) -> None:
    drive.put("a", b"then")
    then = now()
    drive.put("a", b"today")
    if how == "copy and delete":
        drive.ok("POST", "/copy", {"key": "a", "to_key": "b"})
        drive.delete("a")
    else:
        drive.ok("POST", "/move", {"key": "a", "to_key": "b", "rename": how != "move"})
        drive.put("b", b"edited")
    drive.forget("a", -1, *([0] if "expiry" in how else []))
    assert told(drive.run(then)[1]) == (changes := drive.rewind(then))
    assert changes["b"] in ("PastUnknown", "AdditionFailed") and list(drive.contents()) == ["b"]


def test_a_multipart_upload_records_what_it_replaces(cluster: ClusterWorld, drive: Drive) -> None:
    drive.put("a", b"then")
    then, s3, name = now(), boto(cluster), {"Bucket": drive.name, "Key": "a"}
    name["UploadId"] = s3.create_multipart_upload(**name)["UploadId"]
    etag = s3.upload_part(**name, PartNumber=1, Body=b"today")["ETag"]
    s3.complete_multipart_upload(**name, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    drive.forget("a", 1)
    assert drive.rewind(then) == {"a": "PastUnknown"}
