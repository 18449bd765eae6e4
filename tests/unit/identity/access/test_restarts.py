"""Which deletions of a batch are repeated after the bucket's rights have changed."""

from typing import Any

import pytest

from atoll.errors import Unavailable, UnknownOutcome
from peer.objects.buckets import BucketChanged
from tests.support.s3.inside import SimS3


def test_a_deletion_with_an_unknown_outcome_is_not_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: only deletions that certainly changed nothing start again. Another attempt at one that may have taken effect
    would delete what has been written since, and hide the doubt from the client."""
    failures = {b"changed": BucketChanged("new rights"), b"refused": Unavailable("no majority")}
    with SimS3() as port:
        delete = port.objects.delete

        async def failing_once(bucket: str, key: bytes, *arguments: Any, **options: Any) -> Any:
            if key in failures:
                raise failures.pop(key)
            return await delete(bucket, key, *arguments, **options)

        failures[b"unknown"] = UnknownOutcome("no answer")
        keys = [key.decode() for key in failures]
        assert port.ask("PUT", "/box").status == 200
        for key in keys:
            assert port.ask("PUT", f"/box/{key}", body=b"bytes").status == 200
        monkeypatch.setattr(port.objects, "delete", failing_once)
        body = f"<Delete>{''.join(f'<Object><Key>{key}</Key></Object>' for key in keys)}</Delete>".encode()
        assert port.ask("POST", "/box?delete", body=body).status == 503
        assert [key for key in keys if port.ask("HEAD", f"/box/{key}").status == 200] == ["unknown"]
