"""Clients and buckets of the shared cluster."""

import itertools
from typing import Any

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto

_numbers = itertools.count(1)


@pytest.fixture(scope="module")
def s3(cluster: ClusterWorld) -> Any:
    return boto(cluster)


@pytest.fixture
def box(s3: Any) -> str:
    """A new bucket for this test."""
    name = f"s3-box-{next(_numbers)}"
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture(scope="module")
def anybody(cluster: ClusterWorld) -> Any:
    """An S3 client without credentials, connected to another peer."""
    config = Config(signature_version=UNSIGNED)
    return boto3.client("s3", endpoint_url=cluster.place(1).s3_url, region_name="us-east-1", config=config)
