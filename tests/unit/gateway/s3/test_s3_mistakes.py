"""A mistake in a bucket's setting is reported with its place, the user's spelling, and the accepted form."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from atoll.errors import Invalid
from tests.support.s3.calls import Recorder
from tests.support.s3.inside import SimS3
from tools.apply.command import startup_spec
from tools.cli.data.aws_forms import cors_from_aws

CORS = {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}
STATEMENT = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}


@pytest.fixture(scope="module")
def port() -> Iterator[SimS3]:
    with SimS3() as inside:
        assert inside.ask("PUT", "/box").status == 200
        yield inside


def test_a_signed_offer_of_tls_is_accepted_although_it_is_removed(port: SimS3) -> None:
    assert port.ask("GET", "/box", {"Upgrade": "TLS/1.2"}).status == 200


def refusal(port: SimS3, operation: str, **document: Any) -> str:
    body = Recorder().send(f"put_bucket_{operation}", Bucket="box", **document).body
    answer = port.ask("PUT", f"/box?{operation.removesuffix('_configuration')}", body=body)
    assert answer.status == 400
    return ElementTree.fromstring(answer.body).findtext("Message", "")


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"Expiration": {"Days": 0}}, "Expiration.Days must be from 1 to 100000"),
        ({"Expiration": {"Date": "2030-01-31T12:00:00Z"}}, "Expiration.Date is at midnight UTC, as in"),
        ({"Expiration": {}}, "it does nothing; add Expiration, NoncurrentVersionExpiration"),
        (
            {"NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 1}},
            "NoncurrentVersionExpiration needs NoncurrentDays",
        ),
        ({"Filter": {"Prefix": "x" * 1025}}, "Prefix must be UTF-8 of up to 1024 bytes"),
        (
            {"Expiration": {"Days": 1, "ExpiredObjectDeleteMarker": True}},
            "give ExpiredObjectDeleteMarker or Days,",
        ),
        (
            {"Filter": {"ObjectSizeLessThan": 1, "ObjectSizeGreaterThan": 1}},
            "no object is larger than ObjectSizeG",
        ),
    ],
)
def test_lifecycle_rules_in_xml_and_json(
    port: SimS3, tmp_path: Path, fields: dict[str, Any], says: str
) -> None:
    rule = {"Status": "Enabled", "Expiration": {"Days": 3}}
    document = {"Rules": [rule, rule | fields]}
    assert f" 2: {says}" in refusal(port, "lifecycle_configuration", LifecycleConfiguration=document)
    (file := tmp_path / "store.toml").write_text(f"[buckets.box]\nlifecycle = '{json.dumps(document)}'")
    with pytest.raises(Invalid, match=f"rule 2: {says}"):
        startup_spec(file, "")


def test_the_id_of_a_rule_is_not_taken_for_a_field(port: SimS3) -> None:
    for name in ("expire", "Ann's id", "\"expire' id\\"):
        document = {"Rules": [{"ID": name, "Status": "Enabled", "Expiration": {"Days": 0}}]}
        said = refusal(port, "lifecycle_configuration", LifecycleConfiguration=document)
        assert f"rule 1 ({name!r}): Expiration.Days" in said


@pytest.mark.parametrize(
    ("name", "value"), [("MaxAgeSeconds", "60"), ("MaxAgeSeconds", -1), ("ID", 1), ("ExposeHeaders", "ETag")]
)
def test_cors_rules_in_json(name: str, value: object) -> None:
    with pytest.raises(Invalid, match=f"rule 2: {name} is a .*, not {value!r}"):
        cors_from_aws({"CORSRules": [CORS, CORS | {name: value}]})


def test_other_rules_in_xml(port: SimS3) -> None:
    said = refusal(port, "cors", CORSConfiguration={"CORSRules": [CORS, CORS | {"MaxAgeSeconds": -1}]})
    assert said.startswith("Rule 2: ") and "MaxAgeSeconds is a whole number from 0" in said
    rules = [{"Redirect": {"HttpRedirectCode": code}} for code in ("301", "200")]
    site = {"IndexDocument": {"Suffix": "index.html"}, "RoutingRules": rules}
    assert "Rule 2: the status of a redirect is 301" in refusal(port, "website", WebsiteConfiguration=site)
    queues = {"QueueConfigurations": [{"QueueArn": "hooks", "Events": []}]}
    said = refusal(port, "notification_configuration", NotificationConfiguration=queues)
    assert said.startswith("QueueConfiguration 1: ")


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"Condition": {"DateLessThan": {"aws:CurrentTime": "31.1.2027"}}}, "as in 2027-01-31T12:00:00Z"),
        ({"Condition": {"NotIpAddress": {"aws:SourceIp": "here"}}}, "192.0.2.0/24, not 'here'"),
        ({"Actions": "*"}, "known here: Sid, Effect"),
        ({"Action": "GetObject"}, "such as s3:GetObject"),
        ({"Action": "s3:Nothing"}, "S3 has no s3:Nothing"),
        ({"Principal": "ann"}, "TENANT:user/NAME"),
        ({"Resource": "box/*"}, "such as arn:aws:s3:::box/*"),
        ({"Resource": "arn:aws:s3:::box"}, "such as arn:aws:s3:::box/*"),
    ],
)
def test_statements_of_a_policy(port: SimS3, fields: dict[str, Any], says: str) -> None:
    said = refusal(port, "policy", Policy=json.dumps({"Statement": [STATEMENT, STATEMENT | fields]}))
    assert said.startswith("Statement 2: ") and says in said


def test_version_and_syntax_of_a_policy(port: SimS3) -> None:
    assert 'write "2012-10-17"' in refusal(port, "policy", Policy='{"Version": "1"}')
    assert "line 2, column 1" in refusal(port, "policy", Policy="{\nVersion}")
