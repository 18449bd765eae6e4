"""Encryption at rest, as S3 clients ask for it and see it in answers."""

import secrets
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of

AES256 = "AES256"
RULES = {
    "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": AES256}, "BucketKeyEnabled": False}]
}


def _ask_for_encryption(request: Any, **_: Any) -> None:
    request.headers["x-amz-server-side-encryption"] = AES256


def test_sse_s3_is_accepted_and_reported_only_in_an_encrypted_bucket(tmp_path: Path) -> None:
    """Goal: an encrypted bucket accepts requests for AES256, and its answers report the encryption. A bucket that is not
    encrypted refuses them. Requests for KMS get 501. Deleting the setting succeeds, and the bucket stays encrypted."""
    key = tmp_path / "master"
    key.write_text(secrets.token_hex(32) + "\n")
    quick = {"ATOLL_ENCRYPTION_KEY_FILE": str(key)}
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, environment=quick) as world:
        s3 = boto(world)
        box, put = {"Bucket": "box"}, {"Bucket": "box", "Key": "k", "Body": b"bytes"}

        def refused(call: Any, **arguments: Any) -> tuple[int, str]:
            with pytest.raises(ClientError) as error:
                call(**arguments)
            return code_of(error)

        assert world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}').status == 200
        s3.create_bucket(**box)
        unset = (404, "ServerSideEncryptionConfigurationNotFoundError")
        assert refused(s3.get_bucket_encryption, **box) == unset
        assert refused(s3.put_object, **put, ServerSideEncryption=AES256) == (501, "NotImplemented")
        assert "ServerSideEncryption" not in s3.put_object(**put)
        with world.client() as client:
            client.encrypt_bucket("box")
        s3.put_bucket_encryption(**box, ServerSideEncryptionConfiguration=RULES)
        assert s3.get_bucket_encryption(**box)["ServerSideEncryptionConfiguration"] == RULES
        assert s3.put_object(**put, ServerSideEncryption=AES256)["ServerSideEncryption"] == AES256
        got = s3.get_object(Bucket="box", Key="k")
        assert (got["Body"].read(), got["ServerSideEncryption"]) == (b"bytes", AES256)
        s3.meta.events.register("before-sign.s3.HeadObject", _ask_for_encryption)
        assert refused(s3.head_object, Bucket="box", Key="k")[0] == 400
        upload = {"Bucket": "box", "Key": "parts"}
        begun = s3.create_multipart_upload(**upload, ServerSideEncryption=AES256)
        upload["UploadId"] = begun["UploadId"]
        part = s3.upload_part(**upload, PartNumber=1, Body=b"part")
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        done = s3.complete_multipart_upload(**upload, MultipartUpload=parts)
        assert begun["ServerSideEncryption"] == done["ServerSideEncryption"] == AES256
        assert refused(s3.put_object, **put, ServerSideEncryption="aws:kms") == (501, "NotImplemented")
        s3.delete_bucket_encryption(**box)
        assert s3.get_bucket_encryption(**box)["ServerSideEncryptionConfiguration"] == RULES
