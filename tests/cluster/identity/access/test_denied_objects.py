"""What the API does with requests for many objects, of which a policy denies some."""

import http.client
import json
import os
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.api.steps import put
from tests.support.cluster.world import Answer, ClusterWorld


def deny(cluster: ClusterWorld, bucket: str, action: str, keys: str) -> None:
    statement = {
        "Effect": "Deny", "Principal": "*", "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{bucket}/{keys}",
    }  # fmt: skip
    answer = send(
        cluster, "PUT", f"/v1/buckets/{bucket}/policy", {"policy": json.dumps({"Statement": [statement]})}
    )
    assert answer.status == 200, answer


def send(cluster: ClusterWorld, method: str, path: str, body: Any) -> Answer:
    return cluster.call(method, path, json.dumps(body).encode())


@pytest.fixture
def mixed(cluster: ClusterWorld, bucket: str) -> str:
    """A bucket with the objects `open` and `secret`."""
    for key in ("open", "secret"):
        put(cluster, bucket, key, b"bytes", x_atoll_meta_about=key)
    return bucket


def test_a_listing_hides_the_metadata_of_denied_objects(cluster: ClusterWorld, mixed: str) -> None:
    deny(cluster, mixed, "GetObject", "secret")
    listed = cluster.call("GET", f"/v1/buckets/{mixed}/objects?metadata=true").json["objects"]
    assert {one["key"]: one["metadata"] for one in listed} == {"open": {"about": "open"}, "secret": {}}


def test_a_listing_shows_only_the_mode_of_a_denied_folder(cluster: ClusterWorld, bucket: str) -> None:
    for key in ("private/", "secret"):
        put(cluster, bucket, key, b"", x_atoll_meta_mode="16832", x_atoll_meta_about="x")
    deny(cluster, bucket, "GetObject", "*")
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects?metadata=true").json["objects"]
    assert [one["metadata"] for one in listed] == [{"mode": "040700"}, {}]


def test_a_bulk_delete_spares_only_the_denied_keys(cluster: ClusterWorld, mixed: str) -> None:
    deny(cluster, mixed, "DeleteObject", "secret")
    objects = [{"key": "secret"}, {"key": "open"}]
    first, second = send(cluster, "POST", f"/v1/buckets/{mixed}/delete", {"objects": objects}).json["results"]
    assert (first["key"], first["error"]["code"]) == ("secret", "AccessDenied")
    assert second == {"key": "open", "existed": True, "version": None, "marker": False}
    assert [one["key"] for one in cluster.call("GET", f"/v1/buckets/{mixed}/objects").json["objects"]] == [
        "secret"
    ]


def test_a_refused_guest_learns_no_bucket_and_spends_no_download(cluster: ClusterWorld, mixed: str) -> None:
    url = send(cluster, "POST", "/v1/shares", {"bucket": mixed, "prefix": "", "downloads": 1}).json["url"]
    link = urlsplit(url).path
    deny(cluster, mixed, "GetObject", "secret")
    for rest in ("/secret", "?zip=true"):
        for accept in ("*/*", "text/html"):
            answer = cluster.call("GET", link + rest, headers={"Accept": accept}, authorised=False)
            assert answer.status == 403 and mixed.encode() not in answer.body
    assert cluster.call("GET", f"{link}/open", authorised=False).body == b"bytes"


@pytest.mark.slow
def test_an_archive_ends_short_if_an_object_is_denied_before_its_turn(
    cluster: ClusterWorld, bucket: str
) -> None:
    put(cluster, bucket, "a", os.urandom(1 << 20) * 32)
    for number in range(20):
        put(cluster, bucket, f"b{number:02}", b"x")
    with closing(http.client.HTTPConnection(urlsplit(cluster.api_url(1)).netloc, timeout=120)) as connection:
        connection.request(
            "GET", f"/v1/archives/all.zip?bucket={bucket}", headers={"Authorization": cluster.authorization}
        )
        answer = connection.getresponse()  # the peer cannot send on until this client reads
        assert answer.status == 200
        deny(cluster, bucket, "GetObject", "b19")
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            answer.read()
