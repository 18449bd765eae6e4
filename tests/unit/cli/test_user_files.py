"""Every command that reads a user's file names the usual mistakes in the same words. None of them connects."""

from pathlib import Path

import pytest

from atoll.base.documents import parse_json
from atoll.errors import AtollError, Invalid
from peer.identity.access.identity import check_policy
from peer.identity.access.policy import names_in
from tests.support.cli.runner import Atoll
from tools.clikit import recovery_kit as kit

AT = "--endpoint http://127.0.0.1:1"
JSON_READERS = [
    f"bucket policy demo {AT} --set file",
    f"bucket lifecycle demo {AT} --set file",
    f"bucket cors demo {AT} --set file",
    f"bucket setting demo tagging {AT} --set file",
    f"policy set mine {AT} file",
    f"ls {AT} --credentials-file file",
]
JSON_MISTAKES = {
    b'{\n  // mine\n  "a": "secret"}': "line 2, column 3",
    b'{"a": "secret",}': "trailing comma",
    '{"a": "secret"}'.encode("utf-16"): "save it as UTF-8",
    '{"a": "secret \xfc"}'.encode("latin-1"): "save it as UTF-8",
    b"\xef\xbb\xbf\r\n": "file is empty",
}
TOML_READERS = {f"ls {AT} --config file": "file", f"apply {AT} file": "file", "profile list": "config.toml"}
TOML_MISTAKES = {'a = "secret" ; mine': "line 1, column 14", "\na = https://secret": "line 2, column 5"}


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    return Atoll(tmp_path, monkeypatch)


@pytest.mark.parametrize("command", JSON_READERS)
def test_a_mistake_in_json_is_named(atoll: Atoll, command: str) -> None:
    for content, cause in JSON_MISTAKES.items():
        (atoll.home / "file").write_bytes(content)
        refused = atoll(*command.split())
        assert refused.code == 2 and cause in refused.err and '"secret' not in refused.err, content


@pytest.mark.parametrize("command", TOML_READERS)
def test_a_mistake_in_toml_is_named(atoll: Atoll, command: str) -> None:
    for content, cause in TOML_MISTAKES.items():
        (atoll.home / TOML_READERS[command]).write_text(content)
        refused = atoll(*command.split())
        assert refused.code == 2 and cause in refused.err and "secret" not in refused.err, content


@pytest.mark.parametrize("command", TOML_READERS)
def test_the_line_and_an_odd_character_in_toml_are_shown(atoll: Atoll, command: str) -> None:
    for line, said in {
        "capacity = 500GB": "column 15); the line is `capacity = 500GB`",
        "name = “nas”": "U+201C LEFT DOUBLE QUOTATION MARK; the line is `name = “nas”`",
        "port\xa0= 1": "U+00A0 NO-BREAK SPACE; the line is `port\\xa0= 1`",
        "data = [\n/mnt/a]": "the line is `/mnt/a]`",
        "name = \x1b[2J": "the line is `name = \\x1b[2J`",
    }.items():
        (atoll.home / TOML_READERS[command]).write_text(f"[serve]\n{line}\n")
        refused = atoll(*command.split())
        assert refused.code == 2 and said in refused.err, refused.err


@pytest.mark.parametrize("command", JSON_READERS)
def test_the_line_and_an_odd_character_in_json_are_shown(atoll: Atoll, command: str) -> None:
    for line, character in {
        "“Statement”: []": "U+201C LEFT DOUBLE",
        '"Statement":\xa0[]': "U+00A0 NO-BREAK",
    }.items():
        (atoll.home / "file").write_text(f"{{\r\n  {line}\r\n}}")
        refused = atoll(*command.split())
        assert refused.code == 2 and character in refused.err and line.replace("\xa0", "\\xa0") in refused.err


@pytest.mark.parametrize(
    "text",
    [
        "secret_key = hunter2",
        "token = “hunter2”",
        "alert = https://example.org/hunter2",
        'alert = [\n"hunter2" "b"]',
        "encryption-key-command = echo hunter2",
        '{"access_key": "a", "secret_key": “hunter2”}',
        '{"secret_key":\n"hunter2",}',
        "MINIO_ROOT_PASSWORD=hunter2",
        "hunter2",
        "hunter2AAAA==",
        "ann:hunter2",
    ],
)
def test_a_line_is_shown_without_its_secret(atoll: Atoll, text: str) -> None:
    (atoll.home / "file").write_text(text)
    for option in ("--config", "--credentials-file"):
        refused = atoll("ls", *AT.split(), option, "file")
        assert refused.code == 2 and "file is not" in refused.err and "hunter2" not in refused.err


def test_a_peer_and_a_kit_name_an_odd_character_but_show_no_line() -> None:
    text = kit.Kit(kit.INVITATION, "2027-01-01", "cluster").text().replace("format = 1", "format = ½")
    for read in (
        lambda: parse_json('{"mine": ½}', "the body"),
        lambda: names_in('{"mine": ½}'),
        lambda: check_policy('{"mine": ½}', session=True),
        lambda: kit.parse(text, "it"),
    ):
        with pytest.raises(AtollError, match=r"U\+00BD VULGAR FRACTION ONE HALF") as refused:
            read()
        assert "½" not in str(refused.value)


def test_only_a_higher_format_makes_a_kit_newer() -> None:
    written = kit.Kit(kit.INVITATION, "2027-01-01", "cluster")

    def with_format(value: str) -> kit.Kit:
        assert "format = 1\n" in written.text()
        return kit.parse(written.text().replace("format = 1\n", f"format = {value}\n"), "it")

    assert with_format('"1"') == with_format("1.0") == written
    for value, problem in {
        "2": "newer version",
        '"2"': "newer version",
        '"l"': "changed",
        "[1]": "changed",
    }.items():
        with pytest.raises(Invalid, match=problem):
            with_format(value)


@pytest.mark.parametrize(
    "text",
    ['password = """\nabc=SEKRIT\\q\n"""', "pwd = SEKRIT", 'smtp = "bob:SEKRIT@mail.example:587', "a=SEKRIT"],
)
def test_a_syntax_error_shows_no_secret(atoll: Atoll, text: str) -> None:
    (atoll.home / "file").write_text(text)
    refused = atoll(
        "ls",
        "--credentials-file" if text.startswith("a=") else "--config",
        "file",
        "--endpoint",
        "http://x.invalid",
    )
    assert refused.code == 2 and "file is not" in refused.err and "SEKRIT" not in refused.err
