"""The parts of the HTTP API without input or output: percent-encoding, queries, ranges, ETags, conditions, times."""

import asyncio
import email.utils
import json
from datetime import datetime
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch
from urllib.parse import quote, urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from multidict import CIMultiDict

from atoll.errors import Invalid, Unavailable
from peer.base.filetimes import changed_us
from peer.base.times import iso_decimal, iso_time
from peer.gateway.api.data.objects import list_objects
from peer.gateway.api.declare import encode
from peer.gateway.api.headers import METADATA_PREFIX
from peer.gateway.api.server import error_body
from peer.gateway.http.conditions import parse_etags, read_status, write_conditions
from peer.gateway.http.dispositions import disposition_of, names_in
from peer.gateway.http.errors import RangeNotSatisfiable
from peer.gateway.http.headers import content_type_of, header_of, http_time, metadata_of
from peer.gateway.http.ranges import parse_range
from peer.gateway.http.urls import decode_segment, parse_int, parse_query, without_secrets
from peer.objects.conditions import Conditions
from peer.objects.heads import Head
from peer.objects.listing import Listing
from peer.objects.pages import PageBuilder
from tests.support.effort import examples

TAGS = st.text("abc019-", min_size=1, max_size=8)


@settings(max_examples=examples(200), deadline=None)
@given(st.binary(max_size=40), st.sampled_from(["", "/", "/!$&'()*+,;=:@"]))
def test_a_path_segment_is_percent_decoded_exactly_once(key: bytes, safe: str) -> None:
    """Goal: a key is decoded once, whichever of its characters the client encoded."""
    assert decode_segment(quote(key, safe=safe)) == key
    assert decode_segment(quote(quote(key, safe=safe), safe=safe)) == quote(key, safe=safe).encode()


@pytest.mark.parametrize("raw", ["%", "%4", "a%zz", "%%41", "%4g", "%\u00e9"])
def test_an_invalid_percent_encoding_is_refused(raw: str) -> None:
    """Goal: an invalid % is refused, and the message says to write %25."""
    with pytest.raises(Invalid, match="%25") as refused:
        decode_segment(raw)
    assert refused.value.code == "InvalidURI"


@settings(max_examples=examples(100), deadline=None)
@given(st.dictionaries(st.text(min_size=1, max_size=8), st.text(max_size=8), max_size=4))
def test_an_encoded_query_parses_to_its_fields(fields: dict[str, str]) -> None:
    """Goal: a parsed query equals the fields that the client encoded."""
    assert parse_query(urlencode(fields)) == fields


def test_empty_query_parts_are_ignored_and_repeated_names_refused() -> None:
    """Goal: empty parts of a query are ignored. A name given twice is refused, as it is unclear which value counts."""
    assert parse_query("") == parse_query("&&") == {}
    assert parse_query("a&b=&c=1=2&") == {"a": "", "b": "", "c": "1=2"}
    for bad in ("a=1&a=2", "a=%ff", "%zz=1"):
        with pytest.raises(Invalid):
            parse_query(bad)


@settings(max_examples=examples(300), deadline=None)
@given(st.integers(0, 60), st.integers(0, 70), st.none() | st.integers(0, 70), st.booleans())
def test_a_range_selects_the_same_bytes_as_a_slice(
    size: int, first: int, last: int | None, suffix: bool
) -> None:
    """Goal: a range selects the same bytes as the corresponding slice. One without any bytes is unsatisfiable, and one that
    ends before it begins is invalid."""
    body = bytes(range(size))
    if suffix:
        header, wanted = f"bytes=-{first}", body[max(0, size - first) :] if first else b""
    else:
        header = f"bytes={first}-{'' if last is None else last}"
        wanted = body[first:] if last is None else body[first : last + 1]
    try:
        span = parse_range(header, size)
    except RangeNotSatisfiable as error:
        assert wanted == b"" and error.size == size
    except Invalid:
        assert last is not None and last < first
    else:
        if suffix and first and not size:
            assert span == (0, 0, False)
        else:
            assert span.partial and 0 <= span.start < span.stop <= size
        assert body[span.start : span.stop] == wanted


def test_no_range_or_an_unknown_unit_selects_the_whole_body() -> None:
    """Goal: without a range, or with one in an unknown unit, the whole body is sent."""
    for header in (None, "items=1-2", "seconds=3"):
        span = parse_range(header, 10)
        assert (span.start, span.stop, span.partial) == (0, 10, False)


@settings(max_examples=examples(100), deadline=None)
@given(st.text("bytes=0123456789-, *a", max_size=14))
def test_any_range_header_gives_a_valid_span_or_400_or_416(header: str) -> None:
    """Goal: any header gives a range within the body, or an error with status 400 or 416."""
    try:
        span = parse_range(header, 50)
    except Invalid as error:
        assert error.status in (400, 416)
    else:
        assert 0 <= span.start < span.stop <= 50


@settings(max_examples=examples(100), deadline=None)
@given(st.lists(st.tuples(TAGS, st.booleans()), min_size=1, max_size=4), st.sampled_from([",", ", ", " ,  "]))
def test_a_weak_etag_in_a_list_counts_only_for_if_none_match(
    tags: list[tuple[str, bool]], separator: str
) -> None:
    """Goal: a list of ETags is read as a set. A weak ETag counts only for If-None-Match, where comparison is weak."""
    header = separator.join(('W/"%s"' if weak else '"%s"') % tag for tag, weak in tags)
    assert parse_etags(header, "If-None-Match", weak=True) == {tag for tag, _ in tags}
    strong = parse_etags(header, "If-Match")
    assert {tag for tag in strong if not tag.startswith("W/")} == {tag for tag, weak in tags if not weak}
    assert strong


def test_unquoted_etags_are_accepted_and_malformed_lists_refused() -> None:
    """Goal: * must stand alone. ETags without quotes are accepted, as some clients send them, and other malformed lists are
    refused."""
    assert parse_etags(None, "If-Match") == frozenset()
    assert parse_etags(" * ", "If-Match") == {"*"}
    assert parse_etags("abc-1", "If-Match") == {"abc-1"}
    for bad in ("", " ", '"', '"a" "b"', '*, "a"', '"a",*', "W/", "a b"):
        with pytest.raises(Invalid, match="If-Match"):
            parse_etags(bad, "If-Match")


@settings(max_examples=examples(100), deadline=None)
@given(st.text('"W/*, ab', max_size=10))
def test_any_etag_header_is_parsed_or_refused_and_never_ignored(header: str) -> None:
    """Goal: any header is read as a condition or refused, and never ignored."""
    try:
        assert parse_etags(header, "If-Match")
    except Invalid:
        pass


def test_a_condition_in_several_header_lines_is_read_as_one_list() -> None:
    """Goal: a condition spread over several header lines is read whole."""
    headers = CIMultiDict([("If-None-Match", '"a"'), ("if-none-match", '"b"')])
    assert header_of(headers, "If-None-Match") == '"a", "b"'
    conditions = write_conditions(headers)
    assert conditions is not None and conditions.if_none_match == {"a", "b"}
    with pytest.raises(Invalid):
        write_conditions(CIMultiDict([("If-None-Match", '"a"'), ("If-None-Match", "*")]))
    assert write_conditions(CIMultiDict()) is None


HEAD = Head(1, "abc-1", 0, "", None, b"", 0, b"")


@pytest.mark.parametrize(
    ("if_match", "if_none_match", "current", "status"),
    [
        ((), (), None, None), ((), (), HEAD, None),
        (("*",), (), None, 404), (("abc-1",), (), None, 404), (("*",), (), HEAD, None), (("abc-1",), (), HEAD, None),
        (("x", "abc-1"), (), HEAD, None), (("x",), (), HEAD, 412), (("W/abc-1",), (), HEAD, 412),
        ((), ("*",), None, None), ((), ("abc-1",), None, None), ((), ("*",), HEAD, 412), ((), ("abc-1",), HEAD, 412),
        ((), ("x",), HEAD, None), (("abc-1",), ("abc-1",), HEAD, 412), (("abc-1",), ("x",), HEAD, None),
    ],
)  # fmt: skip
def test_a_write_whose_condition_fails_is_refused_with_404_or_412(
    if_match: tuple[str, ...], if_none_match: tuple[str, ...], current: Head | None, status: int | None
) -> None:
    """Goal: a conditional write gets the right status for each condition and current object."""
    refusal = Conditions(frozenset(if_match), frozenset(if_none_match)).refusal(current)
    assert (None if refusal is None else refusal.status) == status


@settings(max_examples=examples(200), deadline=None)
@given(
    st.none() | st.sampled_from(['"abc-1"', '"x"', "*"]), st.none() | st.sampled_from(['"abc-1"', '"x"', "*"]),
    st.none() | st.integers(-5, 5), st.none() | st.integers(-5, 5),
)  # fmt: skip
def test_conditions_of_reads_are_evaluated_in_the_order_of_rfc_9110(
    match: str | None, none_match: str | None, modified: int | None, unmodified: int | None
) -> None:
    """Goal: conditions of reads are evaluated in the order of RFC 9110, section 13.2.2."""
    at = 1_700_000_000
    headers: CIMultiDict[str] = CIMultiDict()
    for name, value in (("If-Match", match), ("If-None-Match", none_match)):
        if value is not None:
            headers[name] = value
    for name, offset in (("If-Modified-Since", modified), ("If-Unmodified-Since", unmodified)):
        if offset is not None:
            headers[name] = email.utils.formatdate(at + offset, usegmt=True)
    refused = match == '"x"' if match is not None else unmodified is not None and unmodified < 0
    same = none_match != '"x"' if none_match is not None else modified is not None and modified >= 0
    assert read_status(headers, "abc-1", at * 1_000_000 + 999_999) == (
        412 if refused else 304 if same else 200
    )


def test_unreadable_dates_are_ignored() -> None:
    """Goal: a condition with an invalid date is ignored, as RFC 9110 asks."""
    for date in (
        "",
        "yesterday",
        "Mon, 99 Foo 2020 99:99:99 GMT",
        "9" * 500,
        "Sat, 01 Jan 99999 00:00:00 GMT",
    ):
        assert read_status(CIMultiDict({"If-Modified-Since": date}), "abc-1", 0) == 200
        assert read_status(CIMultiDict({"If-Unmodified-Since": date}), "abc-1", 0) == 200


def test_logs_show_no_secrets() -> None:
    """Goal: logged paths contain neither tokens of share links nor signatures."""
    assert without_secrets("/s/AbC_-9/d/k?after=x") == "/s/.../d/k?after=x"
    assert without_secrets("/v1/shares/AbC_-9") == "/v1/shares/..."
    assert (
        without_secrets("/b/s/k?X-Amz-Date=1&X-Amz-Signature=ab12&x=y")
        == "/b/s/k?X-Amz-Date=1&X-Amz-Signature=...&x=y"
    )
    assert without_secrets("/v1/buckets/s/objects/a?signed=xYz") == "/v1/buckets/s/objects/a?signed=..."


def test_a_number_must_be_ascii_digits_within_its_bounds() -> None:
    """Goal: only ASCII digits within the bounds are accepted as a number, and not everything that Python's `int` accepts."""
    assert parse_int("007", "limit", 0, 10) == 7
    for bad in ("", "-1", "+1", "1_0", " 1", "\u0661", "11", "9" * 5000):
        with pytest.raises(Invalid, match="0 to 10"):
            parse_int(bad, "limit", 0, 10)


def test_metadata_must_be_valid_text_of_at_most_2_kib() -> None:
    """Goal: metadata must be valid text and at most 2 KiB, names and values together. Repeated headers are joined to one
    value."""
    headers = CIMultiDict([("X-Atoll-Meta-A", "1"), ("x-atoll-meta-a", "2"), ("x-other", "3")])
    assert metadata_of(headers, METADATA_PREFIX) == {"a": "1, 2"}
    assert metadata_of(CIMultiDict({"x-other": "3"}), METADATA_PREFIX) is None
    assert metadata_of(CIMultiDict({"x-atoll-meta-abc": "x" * 2045}), METADATA_PREFIX)
    for bad in ({"x-atoll-meta-abc": "x" * 2046}, {"x-atoll-meta-": "x"}, {"x-atoll-meta-a": "\udcff"}):
        with pytest.raises(Invalid):
            metadata_of(CIMultiDict(bad), METADATA_PREFIX)
    assert (
        content_type_of(CIMultiDict(), "a/b")
        == content_type_of(CIMultiDict({"Content-Type": ""}), "a/b")
        == "a/b"
    )
    with pytest.raises(Invalid):
        content_type_of(CIMultiDict({"Content-Type": "\udcff"}), "a/b")


@settings(max_examples=examples(100), deadline=None)
@given(st.integers(0, 4_102_444_800_000_000))
def test_times_have_microseconds_in_json_and_seconds_in_headers(us: int) -> None:
    """Goal: times are in UTC, to the microsecond in JSON and to the second in headers."""
    assert int(datetime.fromisoformat(iso_time(us)).timestamp()) == us // 1_000_000
    assert iso_time(us)[-8:] == f".{us % 1_000_000:06d}Z"[-8:]
    assert int(email.utils.parsedate_to_datetime(http_time(us)).timestamp()) == us // 1_000_000


@settings(max_examples=examples(100), deadline=None)
@given(st.text(min_size=1, max_size=20).filter(lambda s: not any("\ud800" <= c <= "\udfff" for c in s)))
def test_no_key_can_inject_text_or_a_folder_into_content_disposition(key: str) -> None:
    """Goal: no key can inject other text into Content-Disposition, or name a folder in it."""
    header = disposition_of(key.encode())
    assert not any(ord(c) < 32 or ord(c) == 127 for c in header)
    quoted = (
        header.partition('filename="')[2].partition('"; filename*')[0].replace("\\\\", "").replace('\\"', "")
    )
    assert '"' not in quoted and "/" not in quoted


@pytest.mark.parametrize(
    ("sent", "name"),
    [
        ("plain.txt", "plain.txt"), ("caf\u00e9 \U0001f980", "caf\u00e9 \U0001f980"), ("100%;x=1%41.txt", "100%;x=1%41.txt"),
        ("a\\b.txt", "a\\b.txt"), ("C:\\dir\\f", "C:\\dir\\f"), ("\\\\host\\f", "\\\\host\\f"), ("end\\", "end\\"),
        ("a%22b%0a", 'a"b\n'),
        ('a\\"b\\\\c%22', 'a"b\\c%22'), ("a\\\\b", "a\\b"), ('\\";x=\\"', '";x="'),
    ],
)  # fmt: skip
def test_quotes_and_backslashes_in_a_forms_file_name_are_decoded(sent: str, name: str) -> None:
    """Goal: a file's name is read correctly in every way in which clients write quotes and backslashes."""
    assert names_in(f'form-data; name="file"; filename="{sent}"') == ("file", name)
    assert names_in(f'form-data; filename="{sent}" ; name=file;') == ("file", name)


def test_filename_star_overrides_filename_and_a_malformed_header_gives_no_names() -> None:
    """Goal: `filename*` overrides `filename`. A malformed header gives no names."""
    assert names_in("form-data; name=file; filename=x; filename*=UTF-8''%C3%BC%22") == ("file", '\u00fc"')
    assert names_in("form-data; name=file; filename=x; filename*=odd") == ("file", "x")
    for header in (
        "",
        "form-data",
        "form-data;",
        "form-data; name",
        'form-data; name="file',
        'form-data; name="a"b"',
    ):
        assert names_in(header) == ("", "")


@settings(max_examples=examples(200), deadline=None)
@given(st.text('a\\";=% \u00fc', max_size=12))
def test_file_names_escaped_as_by_curl_are_decoded(name: str) -> None:
    """Goal: names escaped by `curl --form-escape` are read correctly."""
    escaped = name.replace("\\", "\\\\").replace('"', '\\"')
    assert names_in(f'form-data; name="file"; filename="{escaped}"') == ("file", name)


def test_an_error_is_valid_json_even_with_unprintable_characters() -> None:
    """Goal: an error has its four fields as JSON, also if its message has unprintable characters."""
    shown = json.loads(error_body(Unavailable("a \udcff \0 b"), "ab-1", {}))
    assert shown == {
        "error": {
            "code": "ServiceUnavailable", "message": "a \udcff \0 b", "retry": True, "request_id": "ab-1",
        }
    }  # fmt: skip


def test_errors_call_peers_by_name() -> None:
    """Goal: in messages to users, the ids of peers are replaced by their names."""
    error = Unavailable(
        f"nobody answered ({'ab' * 8}: peer {'ab' * 8} did not answer in time; {'cd' * 8}: its disk is full)"
    )
    told = json.loads(error_body(error, "ab-1", {"ab" * 8: "peer-1", "cd" * 8: "peer-2"}))["error"]["message"]
    assert told == "nobody answered (peer-1 did not answer in time; peer-2: its disk is full)"


@settings(max_examples=examples(100), deadline=None)
@given(
    st.text(max_size=20), st.text(max_size=20), st.booleans(), st.sampled_from([None, {"x-atoll-cut": "a1"}])
)
def test_a_listing_entry_is_valid_json_for_any_key_and_content_type(
    key: str, kind: str, with_metadata: bool, more: dict[str, str] | None
) -> None:
    """Goal: the entry of an object in a listing is valid JSON for any key and content type."""
    name = key.encode("utf-8", "replace")
    head = Head(5, "ab-1", 1_000_001, kind, {"x": key}, b"", 0, b"", more=more)
    with patch(
        "peer.gateway.api.data.objects.permitted_page",
        return_value=(Mock(), Listing([(name, head)], [], None)),
    ):
        reply = asyncio.run(list_objects(Mock(), "bucket", metadata=with_metadata))
    (entry,) = json.loads(encode(reply.body))["objects"]
    assert entry == {
        "key": name.decode(),
        "size": 5,
        "etag": "ab-1",
        "modified": "1970-01-01T00:00:01.000001Z",
        "content_type": kind,
        **({"metadata": {"x": key}} if with_metadata else {}),
        **({"cut": "a1"} if more else {}),
    }


@settings(max_examples=examples(100), deadline=None)
@given(st.from_regex(r"\A[-+1٣][0-9]{9}(\.[0-9]{0,32})?[ _.²]?\Z"))
def test_the_fast_way_to_format_a_files_time_agrees_with_the_general_one(text: str) -> None:
    """Goal: listings show the time that zip files and `atoll get` use."""
    assert iso_decimal(text) in (None, iso_time(changed_us({"mtime": text}, 0)))
    assert iso_decimal("1556971201.1") == "2019-05-04T12:00:01.100000Z"


@settings(max_examples=examples(200), deadline=None)
@given(
    st.lists(st.binary(min_size=1, max_size=2), unique=True, max_size=9), st.integers(1, 9), st.integers(1, 9)
)
def test_adding_keys_in_batches_fills_a_page_like_adding_them_singly(
    keys: list[bytes], limit: int, batch: int
) -> None:
    """Goal: adding many keys at once fills a page exactly as adding them one by one."""
    keys.sort()
    env: Any = SimpleNamespace(now=lambda: 0.0)
    one_by_one: PageBuilder[tuple[bytes, bytes]] = PageBuilder(env, b"", b"", limit)
    together: PageBuilder[tuple[bytes, bytes]] = PageBuilder(env, b"", b"", limit)
    for at in range(0, len(keys), batch):
        some = keys[at : at + batch]
        for key in some:
            one_by_one.add(key, (key, key))
        together.add_all([(key, key) for key in some])
        assert (one_by_one.entries, one_by_one.next) == (together.entries, together.next)
        if together.next is not None:
            break
