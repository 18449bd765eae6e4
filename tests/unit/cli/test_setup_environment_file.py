"""Setup reads the service's environment file as systemd does, and refuses the lines that would not reach the service."""

import re
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tools.setup import system
from tools.setup.environment_file import variables_in
from tools.setup.host import observe_host

KEY = "ATOLL_ENCRYPTION_KEY"
ENCODINGS = ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")


def refusal(content: bytes) -> str:
    with pytest.raises(click.UsageError) as refused:
        variables_in(content, "environment")
    assert "hush" not in refused.value.message
    return refused.value.message


@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("line", "said"),
    [
        (f"export {KEY}=hush", "`export`"),
        ("  export\tHTTPS_PROXY='hush'", "`export`"),
        (f"\ufeff{KEY}=hush", "cannot read a byte-order mark"),
        (f"set {KEY}=hush", "NAME=VALUE"),
        (f"setenv {KEY} hush", "NAME=VALUE"),
        (f'$env:{KEY} = "hush"', "NAME=VALUE"),
        (f"Environment={KEY}=hush", "NAME=VALUE"),
        (f"- {KEY}=hush", "NAME=VALUE"),
        (f'"{KEY}=hush"', "NAME=VALUE"),
        (f"{KEY}: hush", "NAME=VALUE"),
        (f"{KEY} hush", "NAME=VALUE"),
        (f"\xa0{KEY}=hush", "NAME=VALUE"),
        ("ATOLL-ENCRYPTION-KEY=hush", "NAME=VALUE"),
        ("hush+hush==", "NAME=VALUE"),
        (f'OTHER="hush\n{KEY}=hush', "not closed"),
        (f"OTHER='hush\n{KEY}='hush'", "the next variable"),
        (f"OTHER=C:\\\n{KEY}=hush", "the next variable"),
        (f"# in C:\\\n{KEY}=hush", "the next variable"),
        (f"ATOLL_TLS=auto {KEY}=hush", "a second variable"),
        (f"{KEY}=hush # new", "a comment"),
        (f'{KEY}="hush" # new', "a comment"),
        (f"{KEY}='hush'\\''s'", "after the closing quote"),
        (f"{KEY}=$(cat hush)", "does not expand"),
        (f'{KEY}="${{hush}}"', "does not expand"),
    ],
)
def test_a_line_that_the_service_would_not_get_is_named(line: str, said: str, newline: str) -> None:
    message = refusal(f"# Atoll{newline}{newline}{line}{newline}".encode())
    assert message.startswith("environment, line 3: ") and said in message


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_another_encoding_is_refused(encoding: str) -> None:
    assert re.match("environment, line 1: .* as UTF-8", refusal(f"{KEY}=hush\n".encode(encoding)))


def test_a_code_page_is_refused_at_its_first_sign() -> None:
    assert "line 2" in refusal("A=1\nATOLL_SMTP_PASSWORD=hush\xe4\n".encode("cp1252"))


@pytest.mark.parametrize(
    ("written", "value"),
    [
        (" a  b \t", "a  b"),
        ("a\r", "a"),
        ("a#b'c\"$d", "a#b'c\"$d"),
        (r"a\\b\c\ ", "a\\bc "),
        ("a\\\nb", "ab"),
        ("'$(a) # \\\nb' ", "$(a) # \\\nb"),
        ('"\\$a \\" \\n\\\nb"', '$a " \\nb'),
        ("", ""),
    ],
)
def test_a_value_is_read_as_systemd_documents_it(written: str, value: str) -> None:
    text = f"# export A=1\n; {KEY}=old\nSome words\n{KEY}=earlier\n {KEY} ={written}\nexport {KEY}\nB=2"
    assert variables_in(text.encode(), "environment") == {KEY: value, "B": "2"}


@given(st.text("ab \t\n\\\"'$#=;`ä"))
def test_any_value_can_be_written_in_double_quotes(value: str) -> None:
    escaped = re.sub(r'["\\$`]', r"\\\g<0>", value)
    assert variables_in(f'{KEY}="{escaped}"\nB=2\n'.encode(), "environment") == {KEY: value, "B": "2"}


def test_setup_does_not_plan_without_a_dropped_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "ETC", tmp_path)
    monkeypatch.setattr(system, "STATE", tmp_path)
    (tmp_path / "environment").write_text(f"export {KEY}=hush\n")
    with pytest.raises(click.UsageError, match="environment, line 1"):
        observe_host()
