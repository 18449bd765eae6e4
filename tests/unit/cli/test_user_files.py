"""Every command that reads a user's file names the usual mistakes in the same words. None of them connects."""

from __future__ import annotations

from pathlib import Path

import pytest

from atoll.errors import Invalid
from tests.support.cli.runner import Atoll
from tools.setup import kit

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
