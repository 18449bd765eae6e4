"""Clients of S3 for the clusters of `cluster_world`."""

from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.support.cluster.world import ClusterWorld


def boto(
    world: ClusterWorld, peer: int = 0, *, url: str = "", key: tuple[str, str] | None = None, **options: Any
) -> Any:
    """A boto3 client with default settings, except `options` of its Config. `url`: another address of the peer. `key`:
    access key and secret of another user than the operator."""
    access, secret = key or world.credentials
    return boto3.client(
        "s3",
        endpoint_url=url or world.place(peer).s3_url,
        aws_access_key_id=access,
        aws_secret_access_key=secret,
        region_name="us-east-1",
        verify=str(world.ca_file) if world.ca_file else None,
        config=Config(**options) if options else None,
    )


def code_of(error: Any) -> tuple[int, str]:
    """Status and code of a ClientError."""
    told = error.value.response if hasattr(error, "value") else error.response
    return told["ResponseMetadata"]["HTTPStatusCode"], told["Error"]["Code"]


def refusal(call: Any, **arguments: Any) -> tuple[int, str]:
    """The status and code with which S3 refuses this call."""
    with pytest.raises(ClientError) as error:
        call(**arguments)
    return code_of(error)


def repeat_next(client: Any, action: str) -> None:
    """Give all later calls of this action the same invocation id, as repetitions after lost answers have it."""

    def name(request: Any, **_: Any) -> None:
        request.headers["amz-sdk-invocation-id"] = f"the-same-{action}"

    client.meta.events.register(f"before-send.s3.{action}", name)
