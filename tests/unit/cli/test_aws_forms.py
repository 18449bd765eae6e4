"""Goal: lifecycle and CORS rules in the JSON of `aws s3api` mean the same as their XML, or are refused."""

from typing import Any

import pytest

from atoll.errors import Invalid
from peer.gateway.s3.subresources.lifecycle import _read
from peer.gateway.s3.xml import read
from peer.objects.lifecycle.rules import Lifecycle
from tests.support.s3.calls import Recorder
from tools.cli.data.aws_forms import cors_from_aws, lifecycle_from_aws

TAG = {"Key": "a", "Value": "b"}
RULE = {"Status": "Enabled", "Expiration": {"Days": 3}}
GOOD = [
    RULE,
    RULE | {"ID": "mine", "Status": "Disabled", "Prefix": "a/"},
    RULE | {"ID": "", "Filter": {}, "Transitions": []},
    RULE | {"Filter": {"Prefix": ""}},
    RULE | {"Filter": {"Tag": TAG}},
    RULE | {"Filter": {"ObjectSizeGreaterThan": 0}},
    RULE | {"Filter": {"And": {"Prefix": "a", "Tags": [TAG, {"Key": "c", "Value": ""}], "ObjectSizeLessThan": 9}}},
    *(
        RULE | {"Expiration": {"Date": date}}
        for date in ("2030-01-31", "2030-01-31T00:00:00.000Z", "2030-01-31T01:00:00+01:00", 1896048000)
    ),
    RULE | {"Expiration": {"ExpiredObjectDeleteMarker": True}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
    RULE | {"NoncurrentVersionExpiration": {"NoncurrentDays": 2, "NewerNoncurrentVersions": 1}},
]  # fmt: skip


def test_lifecycle_rules_mean_what_their_xml_means() -> None:
    wire = Recorder().send(
        "put_bucket_lifecycle_configuration", Bucket="box", LifecycleConfiguration={"Rules": GOOD}
    )
    by_xml = {"rules": [_read(node)[0] for node in read(wire.body, "LifecycleConfiguration").all("Rule")]}
    assert Lifecycle.parse(lifecycle_from_aws({"Rules": GOOD})).rules == Lifecycle.parse(by_xml).rules


@pytest.mark.parametrize(
    "fields",
    [
        {"Status": "enabled"},
        {"Filter": {}, "Prefix": ""},
        {"Filter": {"Prefx": "only/"}},
        {"Filter": None},
        {"Filter": {"Prefix": None}},
        {"Filter": {"Prefix": 0}},
        {"Filter": {"ObjectSizeLessThan": None}},
        {"Prefix": None},
        {"Filter": {"And": {}, "Prefix": "only/"}},
        {"Filter": {"And": {"Tag": TAG}}},
        {"Filter": {"And": {"Tags": [TAG, TAG]}}},
        {"Filter": {"Tag": {"Key": "a"}}},
        {"Filter": {"Tag": {"Key": [], "Value": ""}}},
        {"Expiration": {"Date": "2030-01-31T12:00:00Z"}},
        {"Expiration": {"Date": 1e99}},
        {"Expiration": {"Date": False}},
        {"Expiration": {"Weeks": 1}},
        {"NoncurrentVersionExpiration": {"NoncurrentDays": 2, "NewerNoncurrentVersions": None}},
        {"Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]},
    ],
    ids=str,
)
def test_a_wrong_lifecycle_rule_is_refused_rather_than_widened(fields: dict[str, Any]) -> None:
    with pytest.raises(Invalid):
        Lifecycle.parse(lifecycle_from_aws({"Rules": [RULE | fields]}))


@pytest.mark.parametrize(
    "given", [{}, {"CORSRules": {}}, {"CORSRules": [3]}, {"CORSRules": [], "rules": []}], ids=str
)
def test_a_wrong_cors_document_is_refused(given: dict[str, Any]) -> None:
    with pytest.raises(Invalid):
        cors_from_aws(given)


def test_lifecycle_rules_are_taken_as_aws_prints_them() -> None:
    printed = {"TransitionDefaultMinimumObjectSize": "all_storage_classes_128K", "Rules": GOOD}
    assert lifecycle_from_aws(printed) == lifecycle_from_aws({"Rules": GOOD})
