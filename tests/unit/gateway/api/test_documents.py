"""Goal: documents are refused for a repeated key, their size, depth or counts, before any work on their parts."""

import base64
import json
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, get_args, get_origin

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import Struct, structs

from atoll.base.documents import MAX_DEPTH, MAX_VALUES, BadDocument, parse_json, parse_toml
from atoll.base.textfile import MAX_BYTES, read_text
from atoll.errors import AtollError, Invalid
from peer.gateway.api import arguments, routes
from peer.gateway.api.declare import DECLARED
from peer.gateway.s3 import forms, xml
from peer.identity.access.identity import check_policy
from peer.objects import notifications
from peer.services.bucketsettings.cors import Cors, CorsRule
from peer.services.bucketsettings.website import Website
from tools.cli.admin.policy_files import policy_in
from tools.cli.data.lifecycle_words import deletions
from tools.clikit.config_file import ConfigFile, defaults_for
from tools.clikit.session import keys_in


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('{"a": {"b": "\\\\"}, "b": 1,\n"\\u0061": 2}', "it, line 2: the key 'a' is given twice"),
        ("[" * (MAX_DEPTH + 1) + "]" * (MAX_DEPTH + 1), "nested too deeply"),
        (json.dumps([0] * (MAX_VALUES + 1)), "too many values"),
        ('"' * 5 * MAX_VALUES, "too many values"),
        ("[NaN]", "is not JSON"),
        ("1" * 5000, "is not JSON"),
    ],
    ids=lambda text: text[:12],
)
def test_json_is_refused_with_the_reason(text: str, words: str) -> None:
    with pytest.raises(BadDocument, match=words):
        parse_json(text, "it")


def test_the_largest_requests_and_brackets_within_texts_pass() -> None:
    parts = [{"number": 1, "etag": "a"}] * 10_000
    for document in ({"names": ['[{"\\,,'] * 50_000}, {"parts": parts}):
        assert parse_json(json.dumps(document).encode("utf-8-sig"), "it") == document


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a = 1\nb = 2\na = 3\nc = 4", "not valid TOML: .*line 3"),
        ("[x.y]\na = 1\n[x.y]\n", "not valid TOML: .*twice.*line 3"),
        ("a = " + "[" * 5000, "too deeply"),
        ("a = " + "[" * 40 + "]" * 40, "too deeply"),
    ],
    ids=lambda text: text[:12],
)
def test_toml_is_refused_with_the_reason(text: str, words: str) -> None:
    with pytest.raises(BadDocument, match=words):
        parse_toml(text, "it")


@pytest.mark.parametrize(
    "place", ["{}a = 1", "[ {}a]", "[[{}a]]", "x = {{ {}a = 1}}", "x = {{y = 1,{}a = 1}}"]
)
@pytest.mark.parametrize("name", ["a.", "a . ", '"a b\\"".\t', "'a=#'.", '"".'])
def test_a_toml_key_with_many_dots_is_refused_unparsed(place: str, name: str, monkeypatch) -> None:
    assert parse_toml(place.format(name * 20), "it")
    monkeypatch.delattr("tomllib.loads")
    with pytest.raises(BadDocument, match="too deeply"):
        parse_toml(place.format(name * 5000), "it")


def test_a_large_file_is_refused(tmp_path: Path) -> None:
    with (path := tmp_path / "film").open("wb") as file:
        file.truncate(MAX_BYTES + 1)
    with pytest.raises(Invalid, match="too large"):
        read_text(path)


def test_policies_and_credentials_name_their_repeated_key(tmp_path: Path) -> None:
    (path := tmp_path / "keys.json").write_text(text := '{"Policy": {}, "Policy": {}}')
    for read in (
        lambda: check_policy(text, session=True),
        lambda: forms.check_policy({"policy": base64.b64encode(text.encode()).decode()}, 0),
        lambda: policy_in(text, "the file"),
        lambda: keys_in(path),
    ):
        with pytest.raises(AtollError, match="'Policy' is given twice"):
            read()


def test_an_option_in_two_spellings_is_refused() -> None:
    command = click.Command("it", params=[click.Option(["--ca-file"])])
    with pytest.raises(click.UsageError, match="ca-file is given twice"):
        defaults_for(ConfigFile(Path("c"), {"ca-file": "a", "ca_file": "b"}), [], command)


def test_rules_are_counted_before_the_first_is_read() -> None:
    document = {"rules": [{"unknown": 1}] * 2000}
    for kind, code in ((Website, "InvalidRequest"), (Cors, "InvalidCors")):
        with pytest.raises(Invalid, match="at most") as caught:
            arguments.decode(document, kind, "it")
        assert caught.value.code == code
    with pytest.raises(Invalid, match="at most"):
        notifications.parse(document)


def unbounded(kind: Any, place: str) -> Iterator[str]:
    inner, notes = arguments.bare(kind)
    if isinstance(inner, type) and issubclass(inner, Struct):
        for field in structs.fields(inner):
            yield from unbounded(field.type, f"{inner.__name__}.{field.name}")
    elif (
        get_origin(inner) in (list, dict)
        and arguments._has_struct(inner)
        and not any(note.max_length for note in notes)
    ):
        yield place
    for part in get_args(inner):
        yield from unbounded(part, place)


def test_every_list_of_objects_in_a_body_has_a_bound() -> None:
    assert routes and DECLARED
    assert not {place for route in DECLARED for place in unbounded(route.signature.body, route.path)}


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (b"<a>" * 40 + b"</a>" * 40, "too deeply"),
        (b"<a>" + b"<b/>" * 10_001 + b"</a>", "more than 10000"),
        ('<!DOCTYPE a [<!ENTITY e "x">]><a>&e;</a>'.encode("utf-16-le"), "not UTF-8"),
    ],
    ids=["deep", "wide", "entities in UTF-16"],
)
def test_xml_is_refused_with_the_reason(body: bytes, words: str) -> None:
    with pytest.raises(Invalid, match=words):
        xml.read(body, "a")


def test_a_namespace_is_not_copied_into_each_element() -> None:
    root = xml.read(b'<a xmlns="%s" xmlns:s="s"><b/><s:b/></a>' % (b"u" * 1000), "a")
    assert [node._element.tag for node in root.all("b")] == ["b", "s:b"]


@given(
    st.lists(st.text("aB?.", max_size=3), min_size=1, max_size=2).map("*".join), st.text("Ab.", max_size=5)
)
def test_origins_match_as_wildcards_do(pattern: str, origin: str) -> None:
    rule = CorsRule(origins=[pattern], methods=["GET"])
    assert rule.fits(origin, "GET") == fnmatchcase(origin.lower(), pattern.lower())


def test_only_rules_that_delete_data_are_put_into_words() -> None:
    rules = [
        {"enabled": False, "expire": {"days": 1}},
        {"abort_uploads": {"days": 1}, "expire": {"days": None}},
        {"filter": {"prefix": "", "tags": None}, "expire_old": {"days": 2, "keep": 3}},
        {"id": "a", "filter": {"prefix": "t/", "larger_than": 0}, "expire": {"date": "2020-01-01"}},
    ]
    assert list(deletions({"rules": rules}, True)) == [
        "rule 'rule-3' will delete old versions of ALL objects in the bucket 2 days after they were replaced,"
        " except the newest 3 of each",
        "rule 'a' will delete objects (keys that begin with t/ and larger than 0 B) from 2020-01-01 on, new ones too;"
        " they become old versions",
    ]
