"""The access log, at an S3 port."""

import base64
import hashlib
import json
from urllib.parse import quote

import pytest

from atoll.errors import StartupError
from peer.base import linewriter
from peer.gateway.http.accesslog import ACCESS_LOG
from tests.support.s3.inside import ACCESS_KEY, SECRET_KEY, SimS3, request_of


def test_it_names_who_deleted_and_what_was_refused_but_no_secret(tmp_path, monkeypatch):
    monkeypatch.setattr(linewriter, "CLOSE_S", 30)
    ACCESS_LOG.open(str(tmp_path / "log"))
    try:
        with SimS3() as s3:
            s3.ask("PUT", "/photos")
            s3.ask("PUT", "/photos/a%0A%22", body=b"12345")
            body = b"<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>"
            md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
            s3.ask("POST", "/photos?delete", {"content-md5": md5}, body)
            headers = s3.signed("GET", "/photos/a", {})
            pasted = {name: value.replace(ACCESS_KEY, SECRET_KEY) for name, value in headers.items()}
            s3.send(request_of("GET", "/photos/a", pasted, b""))
            s3.send(request_of("GET", "/photos/a", {"host": "localhost"}, b""))
            s3.send(SECRET_KEY.encode() + b"\r\n\r\n")
    finally:
        ACCESS_LOG.close()
    text = (tmp_path / "log").read_text()
    _, put, first, second, bulk, wrong, anonymous, garbage = map(json.loads, text.splitlines())
    assert SECRET_KEY not in text
    assert (put["key"], put["bytes_in"], put["address"]) == ('a\n"', 5, "127.0.0.1")
    assert (first["key"], second["key"], first["request_id"]) == ("a", "b", bulk["request_id"])
    assert first["user"] and wrong["error"] and anonymous["cause"]
    assert (anonymous["status"], garbage["status"]) == (403, 400)


@pytest.mark.parametrize("start", ["/photos/a%3F", "/photos%3F", "/photos/a&", "/photos/a?versionId=1%26"])
def test_a_signed_url_that_was_encoded_again_leaves_no_secret(tmp_path, monkeypatch, start):
    """Goal: its query becomes part of a name, from which a reader of the log could restore the URL."""
    monkeypatch.setattr(linewriter, "CLOSE_S", 30)
    ACCESS_LOG.open(str(tmp_path / "log"))
    try:
        with SimS3() as s3:
            s3.ask("PUT", "/photos")
            for name in ("X-Amz-Signature", "Signature", "x-amz-security-token"):
                target = start + quote(f"{name}=SECRET/SECRET", safe="")
                assert s3.send(request_of("GET", target, {"host": "localhost"}, b"")).status >= 400
    finally:
        ACCESS_LOG.close()
    text = (tmp_path / "log").read_text()
    assert text.count("\n") == 4 and "SECRET" not in text


def test_a_bad_path_is_refused(tmp_path):
    with pytest.raises(StartupError, match="--access-log"):
        ACCESS_LOG.open(str(tmp_path / "missing" / "log"))


def test_a_failed_copy_says_what_is_missing_but_not_the_signature_of_its_source(tmp_path, monkeypatch):
    monkeypatch.setattr(linewriter, "CLOSE_S", 30)
    ACCESS_LOG.open(str(tmp_path / "log"))
    try:
        with SimS3() as s3:
            s3.ask("PUT", "/photos")
            for start in ("http://localhost/photos/a?", "photos/a?versionId=1&", "photos/a?"):
                headers = s3.signed("PUT", "/photos/b", {"x-amz-copy-source": f"{start}Signature=SECRET"})
                assert s3.send(request_of("PUT", "/photos/b", headers, b"")).status >= 400
    finally:
        ACCESS_LOG.close()
    text = (tmp_path / "log").read_text()
    assert "SECRET" not in text
    assert json.loads(text.splitlines()[-1])["cause"].startswith("the bucket has no ")
