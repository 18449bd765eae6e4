"""Goal: names of buckets and keys are accepted exactly if S3's rules allow them."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Invalid
from peer.objects.names import check_bucket_name, check_key
from tests.support.effort import examples

NAMES = st.text("abz019.-_A é", max_size=66) | st.from_regex(
    r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", fullmatch=True
)


def allowed(name: str) -> bool:
    """Whether S3's rules allow this name of a bucket. Written independently of the code under test."""
    labels = name.split(".")
    return (
        3 <= len(name) <= 63
        and all(re.fullmatch(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", label, re.ASCII) for label in labels)
        and not (len(labels) == 4 and all(label.isdigit() for label in labels))
        and not name.startswith(("xn--", "sthree-", "amzn-s3-demo-"))
        and not name.endswith(("-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"))
    )


@settings(max_examples=examples(400), deadline=None)
@given(NAMES)
def test_a_bucket_name_is_accepted_exactly_if_s3_allows_it(name: str) -> None:
    """Goal: a name that S3's rules allow is returned unchanged. Any other raises Invalid."""
    if allowed(name):
        assert check_bucket_name(name) == name
    else:
        with pytest.raises(Invalid) as refused:
            check_bucket_name(name)
        assert refused.value.code == "InvalidBucketName"


@pytest.mark.parametrize(
    "name", ["abc\n", "\nabc", "abc\0", "a" * 10_000, "\u0661\u0662\u0663", "ABC", "a\u0301bc"]
)
def test_bucket_names_that_fool_a_careless_regex_are_refused(name: str) -> None:
    """Goal: names that a careless regular expression would accept are refused, in a message of less than 400 characters."""
    with pytest.raises(Invalid) as refused:
        check_bucket_name(name)
    assert len(str(refused.value)) < 400


@settings(max_examples=examples(200), deadline=None)
@given(st.binary(max_size=20) | st.text(max_size=20).map(lambda s: s.encode("utf-8", "surrogatepass")))
def test_a_key_must_be_non_empty_utf_8(raw: bytes) -> None:
    """Goal: a short key of valid UTF-8 is returned unchanged. An empty key or invalid UTF-8 raises Invalid."""
    try:
        good = bool(raw) and raw.decode() is not None
    except UnicodeDecodeError:
        good = False
    if good:
        assert check_key(raw) is raw
    else:
        with pytest.raises(Invalid):
            check_key(raw)


def test_the_key_limit_is_1024_bytes_not_characters() -> None:
    """Goal: the limit is 1,024 bytes, not characters. The error names the key's length and the limit."""
    assert check_key(b"x" * 1024)
    assert check_key("é".encode() * 512)
    for raw in (b"x" * 1025, "é".encode() * 513):
        with pytest.raises(Invalid) as refused:
            check_key(raw)
        assert refused.value.code == "KeyTooLongError"
        assert str(len(raw)) in str(refused.value) and "1024" in str(refused.value)
