"""`atoll import` from stores that answer as Ceph, AWS, R2 and Google do, on virtual time."""

import gzip
from typing import Any

import pytest

from atoll.errors import Invalid
from tests.support.importing.world import Store, both, moved, new, old
from tools.importing.plan import buckets_of

__all__ = ["both", "new", "old"]
Said = pytest.CaptureFixture[str]
AWS = (
    200,
    b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    {"Server": "AmazonS3"},
)
TAG = "<Tag><Key>a</Key><Value>b</Value></Tag>"


def answering(store: Store, answers: dict[str, Any]) -> None:
    """Give these answers to the requests whose path has the key."""
    store.meddle = lambda method, path: next((one for part, one in answers.items() if part in path), None)


def locked(store: Store) -> None:
    store.ask("create_bucket", Bucket="box", ObjectLockEnabledForBucket=True)
    store.put("box", "k")


def test_what_ceph_says_of_an_object_without_a_lock_is_no_error(old: Store, new: Store) -> None:
    locked(old)
    none = 404, b"<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>"
    answering(old, {"?retention": none, "?legal-hold": none})
    assert moved(old, new, "box") == 0 and new.keys("box") == {"k": 5}


@pytest.mark.parametrize(
    "scope",
    [
        f"<Filter><Prefix>x/</Prefix><And>{TAG}</And></Filter>",
        f"<Filter><Prefix>x/</Prefix>{TAG}</Filter>",
        f"<Prefix>x/</Prefix><Filter>{TAG}</Filter>",
    ],
)
def test_a_lifecycle_rule_keeps_its_prefix_wherever_it_stands(old: Store, new: Store, scope: str) -> None:
    old.create("box")
    rule = f"<Rule><ID>r</ID>{scope}<Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
    answering(old, {"?lifecycle": (200, f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>".encode())})
    assert moved(old, new, "box") == 0
    (copy,) = new.ask("get_bucket_lifecycle_configuration", Bucket="box")["Rules"]
    assert copy["Filter"] == {"And": {"Prefix": "x/", "Tags": [{"Key": "a", "Value": "b"}]}}


@pytest.mark.parametrize(
    ("question", "answer", "lost"),
    [
        (
            "?annotation",
            "<R><Annotations><AnnotationEntry><AnnotationName>a</AnnotationName></AnnotationEntry></Annotations></R>",
            "box/k: not copied: its annotations",
        ),
        (
            "?object-lock",
            "<R><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days>"
            "<DefaultEventHold><Days>9</Days></DefaultEventHold></DefaultRetention></Rule></R>",
            "not copied: default retention",
        ),
    ],
    ids=["annotations", "default event hold"],
)
def test_what_only_aws_can_keep_is_reported_in_every_run(
    old: Store, new: Store, capsys: Said, question: str, answer: str, lost: str
) -> None:
    locked(old)
    answering(old, {"?versioning": AWS, "?annotation": (200, b"<R/>"), question: (200, answer.encode())})
    for _ in range(2):
        assert moved(old, new, "box") == 7
        assert lost in capsys.readouterr().err and new.keys("box") == {"k": 5}


@pytest.mark.parametrize("hold", ["ON", "OFF"])
def test_an_event_hold_is_reported_in_every_run(old: Store, new: Store, capsys: Said, hold: str) -> None:
    locked(old)
    answering(old, {"?versioning": AWS, "?annotation": (200, b"<R/>")})
    real = old.port.ask

    def holding(*request: Any) -> Any:
        answer = real(*request)
        return answer._replace(headers={**answer.headers, "x-amz-object-lock-event-hold": hold})

    old.port.ask = holding  # type: ignore[method-assign]
    for _ in range(2):
        assert moved(old, new, "box") == (7 if hold == "ON" else 0)
        assert ("box/k: not copied: its event hold" in capsys.readouterr().err) == (hold == "ON")


def test_the_stored_bytes_arrive_from_a_store_that_packs_and_unpacks(old: Store, new: Store) -> None:
    """Goal: as at R2, a response is packed if and only if the request accepts that, and has no length if that changes it."""
    text = b"line\n" * 840
    stored = {"packed": gzip.compress(text), "plain": text}
    old.create("box")
    old.put("box", "packed", stored["packed"], ContentEncoding="gzip")
    old.put("box", "plain", text)
    real = old.port.ask

    def recoding(method: str, target: str, headers: Any, body: bytes) -> Any:
        answer, accepts = real(method, target, headers, body), headers.get("Accept-Encoding") == "gzip"
        if target != ("/box/plain" if accepts else "/box/packed"):
            return answer
        kept = {
            name: value
            for name, value in answer.headers.items()
            if name not in ("content-length", "content-encoding")
        }
        sent = b"" if method == "HEAD" else stored["packed" if accepts else "plain"]
        return answer._replace(headers=kept | ({"content-encoding": "gzip"} if accepts else {}), body=sent)

    old.port.ask = recoding  # type: ignore[method-assign]
    for _ in range(2):
        assert moved(old, new, "box") == 0 and new.copied == 2
    for key, body in stored.items():
        copy = new.ask("get_object", Bucket="box", Key=key)
        assert (copy["Body"].read(), copy.get("ContentEncoding")) == (
            body,
            "gzip" if key == "packed" else None,
        )


def test_a_redirect_names_the_region_of_the_bucket(old: Store) -> None:
    moved_away = 301, b"<Error><Code>PermanentRedirect</Code></Error>", {"x-amz-bucket-region": "eu-west-3"}
    answering(old, {"/far": moved_away})
    with pytest.raises(Invalid, match="region eu-west-3"):
        old.keys("far")


@pytest.mark.parametrize(
    "more",
    [
        "<ContinuationToken>t</ContinuationToken>",
        "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>",
    ],
)
def test_all_pages_of_buckets_are_read(old: Store, more: str) -> None:
    page = "<ListAllMyBucketsResult><Buckets><Bucket><Name>{}</Name></Bucket></Buckets>{}</ListAllMyBucketsResult>"
    answering(
        old, {"token=t": (200, page.format("b", "").encode()), "/": (200, page.format("a", more).encode())}
    )
    assert buckets_of(old.place) == ["a", "b"]
