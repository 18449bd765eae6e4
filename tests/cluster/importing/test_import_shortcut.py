"""The gets and puts of an import that bypass boto3."""

import secrets
from contextlib import closing
from io import BytesIO
from typing import Any

import pytest
from botocore.exceptions import ConnectionClosedError

from atoll.errors import NotFound
from tests.support.backup.drills import ODD_KEYS
from tests.support.cluster.world import ClusterWorld
from tools.importing.descriptions import Description
from tools.importing.places import Place


def place_in(world: ClusterWorld) -> tuple[Place, str]:
    """A connection, and a new bucket that keeps versions."""
    ca_file = world.ca_file and str(world.ca_file)
    place, bucket = (
        Place([world.place(0).s3_url], *world.credentials, jobs=1, ca_file=ca_file),
        secrets.token_hex(8),
    )
    place.ask("create_bucket", Bucket=bucket)
    place.ask("put_bucket_versioning", Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return place, bucket


def test_odd_objects_need_no_boto3_and_look_the_same_through_it(world: ClusterWorld) -> None:
    place, bucket = place_in(world)
    headers = {"x-amz-meta-who": "Zoë  and  Ann", "content-type": "text/plain", "expires": "never"}
    by_boto3 = []
    with closing(place._clients[0]) as client:
        client.meta.events.register("before-call.s3", lambda model, **_: by_boto3.append(model.name))
        for size, key in enumerate(ODD_KEYS):
            named = {"Bucket": bucket, "Key": key}
            stored = place.ask(
                "put_object", **named, Body=BytesIO(bytes(size)), Headers=headers, IfNoneMatch="*"
            )
            named |= {"VersionId": stored["VersionId"], "ChecksumMode": "ENABLED"}
            got, head = place.ask("get_object", **named), place.ask("head_object", **named)
            assert got["Body"].read() == bytes(size)
            assert Description.of(got) == Description.of(head) and Description.of(got).headers == headers
            assert all(got[field] == head[field] for field in ("ETag", "ContentLength", "ChecksumCRC32"))
        assert set(by_boto3) == {"HeadObject"}
        with pytest.raises(NotFound, match="NoSuchKey"):
            place.ask("get_object", Bucket=bucket, Key="missing")


def test_a_put_whose_answer_is_lost_makes_no_second_version(world: ClusterWorld) -> None:
    """The condition does not prevent one here, as the new version has the ETag of the old one."""
    place, bucket = place_in(world)
    named = {"Bucket": bucket, "Key": "k", "Body": BytesIO(b"same")}
    with closing(place._clients[0]) as client:
        etag = place.ask("put_object", **named)["ETag"]
        session = client._endpoint.http_session

        def lose_answer(request: Any) -> None:
            del session.send
            assert session.send(request).status_code == 200
            raise ConnectionClosedError(endpoint_url=request.url)

        session.send = lose_answer
        place.ask("put_object", **named, IfMatch=etag)
        assert "send" not in vars(session)
        assert len(place.ask("list_object_versions", Bucket=bucket)["Versions"]) == 2
