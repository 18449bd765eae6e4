"""Notifications configured through S3, the HTTP API and the command line, and the events that a webhook receives."""

import json
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.support.api.webhook_world import Hook
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of
from tests.support.waiting import wait_until


def made(cluster: ClusterWorld, name: str, hook: Hook) -> None:
    """Register the webhook as a target."""
    wanted = json.dumps({"name": name, "url": hook.url, "local": True}).encode()
    answer = cluster.call("POST", "/v1/targets", wanted)
    assert answer.status == 201, answer
    hook.secret = answer.json["secret"]


def test_a_webhook_gets_signed_events_in_order_for_rules_set_through_s3(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: rules set through S3 apply at once on every peer and port. The webhook gets signed events, in order for each
    key."""
    s3, name = boto(cluster), f"hooks-{bucket}"
    with Hook() as hook:
        made(cluster, name, hook)
        key_filter = {"Key": {"FilterRules": [{"Name": "Prefix", "Value": "in/"}]}}
        rule = {"Id": "mine", "QueueArn": f"arn:atoll:sqs::{name}:webhook", "Filter": key_filter}
        wanted = {"QueueConfigurations": [rule | {"Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}]}
        s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=wanted)
        told = boto(cluster, 1).get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"]
        assert told[0].pop("Filter") == {"Key": {"FilterRules": [{"Name": "prefix", "Value": "in/"}]}}
        assert told == [
            {name: value for name, value in wanted["QueueConfigurations"][0].items() if name != "Filter"}
        ]
        boto(cluster, 2).put_object(Bucket=bucket, Key="out/a", Body=b"x")
        etag = boto(cluster, 2).put_object(Bucket=bucket, Key="in/a b", Body=b"xyz")["ETag"].strip('"')
        upload = s3.create_multipart_upload(Bucket=bucket, Key="in/a b")["UploadId"]
        part = {"Bucket": bucket, "Key": "in/a b", "UploadId": upload}
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**part, PartNumber=1, Body=b"part")["ETag"]}]
        s3.complete_multipart_upload(**part, MultipartUpload={"Parts": parts})
        copy = json.dumps({"key": "out/a", "to_key": "in/a b"}).encode()
        assert cluster.call("POST", f"/v1/buckets/{bucket}/copy", copy, peer=1).status == 200
        s3.delete_object(Bucket=bucket, Key="in/a b")
        kinds = ["ObjectCreated:Put", "ObjectCreated:CompleteMultipartUpload", "ObjectCreated:Copy"]
        kinds.append("ObjectRemoved:Delete")
        wait_until(lambda: hook.told("in/a+b") == kinds, "all events")
        assert hook.got[0].record["requestParameters"] == {"sourceIPAddress": "127.0.0.1"}
        first = hook.got[0].record["s3"]
        assert (first["object"]["size"], first["object"]["eTag"]) == (3, etag)
        assert first["configurationId"] == "mine" and not hook.told("out/a") and not hook.wrong
        tried = cluster.call("POST", f"/v1/targets/{name}/test", b"")
        assert tried.json == {"delivered": True, "problem": ""}
        assert hook.got[-1].body["Event"] == "s3:TestEvent" and not hook.wrong
        s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={})
        assert cluster.json_of(f"/v1/buckets/{bucket}/notifications") == {"rules": []}
        hook.refuses = True
        assert cluster.call("POST", f"/v1/targets/{name}/test", b"").json["problem"] == "it answered 500"
    assert cluster.call("DELETE", f"/v1/targets/{name}").status == 204
    assert cluster.call("DELETE", f"/v1/targets/{name}").status == 404


def _rule(service: str, target: str, **more: Any) -> dict[str, Any]:
    """A configuration with one rule, in the form of this AWS service."""
    names = {"sqs": "Queue", "sns": "Topic", "lambda": "LambdaFunction"}
    rule = {
        f"{names[service]}Arn": f"arn:atoll:{service}::{target}:webhook",
        "Events": ["s3:ObjectCreated:*"],
    }
    return {f"{names[service]}Configurations": [rule | more]}


def test_queue_topic_and_function_rules_are_stored_and_invalid_ones_refused(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: rules for queues, topics and functions all use webhooks, and are returned as they were set. Invalid rules are
    refused with S3's codes and change nothing."""
    s3, name = boto(cluster), f"kinds-{bucket}"
    with Hook() as hook:
        made(cluster, name, hook)

    def put(wanted: dict[str, Any]) -> None:
        s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=wanted)

    for service in ("sqs", "sns", "lambda"):
        put(_rule(service, name, Id=service))
        told = s3.get_bucket_notification_configuration(Bucket=bucket)
        assert _rule(service, name, Id=service).items() <= told.items()
    aws = {"QueueArn": "arn:aws:sqs:us-east-1:1:q", "Events": ["s3:ObjectCreated:*"]}
    twice = (
        _rule("sqs", name, Id="a")["QueueConfigurations"] + _rule("sqs", name, Id="b")["QueueConfigurations"]
    )
    wrong = {"Key": {"FilterRules": [{"Name": "middle", "Value": "x"}]}}
    for wanted, code in (
        (_rule("sqs", "nobody"), "InvalidArgument"),
        ({"QueueConfigurations": [aws]}, "InvalidArgument"),
        ({"QueueConfigurations": twice}, "InvalidArgument"),
        (_rule("sqs", name, Events=["s3:Replication:*"]), "InvalidArgument"),
        (_rule("sqs", name, Filter=wrong), "InvalidArgument"),
        ({"EventBridgeConfiguration": {}}, "NotImplemented"),
    ):
        with pytest.raises(ClientError) as refused:
            put(wanted)
        assert code_of(refused.value)[1] == code, wanted
    assert s3.get_bucket_notification_configuration(Bucket=bucket)["LambdaFunctionConfigurations"]
    assert cluster.call("DELETE", f"/v1/targets/{name}").status == 204


def test_targets_and_rules_can_be_managed_on_the_command_line(
    cluster: ClusterWorld, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an operator can create and test a target, and add, replace, list and remove a rule for it."""
    atoll, name = Atoll(tmp_path, monkeypatch), f"cli-{bucket}"
    atoll.use_real(cluster)
    with Hook() as hook:
        refused = atoll("target", "create", name, hook.url)
        assert refused.code != 0 and "this machine itself" in refused.err
        made = atoll("target", "create", name, hook.url, "--local", "-o", "json")
        hook.secret = made.json["secret"]
        assert atoll("target", "test", name).code == 0 and len(hook.got) == 1 and not hook.wrong
        hook.refuses = True
        refused = atoll("target", "test", name)
        assert refused.code == 5 and "it answered 500" in refused.err
        assert name in atoll("target", "list", "-o", "name").lines
        notify = ("bucket", "notify", bucket)
        assert atoll(*notify, "--to", name, "--suffix", ".jpg").code == 0
        assert atoll(*notify, "--to", name, "--suffix", ".jpg", "--events", "put").code == 0
        overlaps = atoll(*notify, "--to", name, "--events", "s3:ObjectCreated:Copy")
        assert overlaps.code != 0 and "overlap" in overlaps.err
        (rule,) = atoll(*notify, "-o", "json").json
        assert (rule["target"], rule["suffix"], rule["events"]) == (name, ".jpg", ["s3:ObjectCreated:*"])
        assert atoll(*notify, "--remove").code == 0 and atoll(*notify, "-o", "json").json == []
        assert atoll("target", "delete", name, "--yes").code == 0
