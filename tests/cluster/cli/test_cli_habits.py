"""Goal: what users of `aws s3`, `mc` and `rclone` type works, or the error names Atoll's way."""

import json
import re
import shlex
from pathlib import Path

import click
import pytest

from atoll.errors import Denied, Invalid
from peer.identity.accounts.keys import check_key
from peer.services.bucketsettings.table import checked_title
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, with_box
from tests.support.cli.option_world import commands
from tests.support.cli.runner import Atoll
from tests.support.documents import every_option, parse
from tools.cli import root
from tools.clikit import habits
from tools.clikit.exits import remedy

cluster = pytest.fixture(with_box)


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use(cluster, "dev")
    Path("docs").mkdir()
    Path("docs/b.txt").write_text("b")
    Path("a.txt").write_text("a")
    assert atoll("put", "-", "box/k", stdin=b"k").code == 0
    return atoll


def test_the_help_fits_two_screens_and_lists_every_command(atoll: Atoll) -> None:
    lines = atoll("--help").lines
    assert len(lines) <= 48 and max(map(len, lines)) <= 80
    rows = re.findall(r"^  (\w+(?:, \w+)*)  ", "\n".join(lines), re.MULTILINE)
    assert sorted(", ".join(rows).split(", ")) == sorted(root.COMMANDS)


def test_help_and_version_are_both_commands_and_options(atoll: Atoll) -> None:
    assert atoll("--version") == atoll("version")
    for words in ([], ["put"], ["user", "create"], ["share"]):
        assert atoll("help", *words) == atoll(*words, "--help")


def test_help_never_runs_the_command(atoll: Atoll) -> None:
    assert atoll("help", "rm", "--", "box/k") == atoll("help", "rm")
    assert atoll("cat", "box/k").out == "k"


def test_every_command_takes_output_and_yes_after_its_name(atoll: Atoll) -> None:
    for name, _ in commands():
        with pytest.raises(click.exceptions.Exit):
            parse([*name.split(), "-o", "json", "-y", "--no-input", "--help"])
    assert atoll("-o", "json", "cat", "box/k", "-y").out == "k"
    assert atoll("profile", "-o", "name", "list").lines == ["dev"]


@pytest.mark.parametrize(
    ("line", "key", "content"),
    [
        ("a.txt s3://box/", "a.txt", "a"),
        ("a.txt box", "a.txt", "a"),
        ("./a.txt box/new", "new", "a"),
        ("a.txt docs/b.txt s3://box/in/", "in/b.txt", "b"),
        ("--recursive docs s3://box/in", "in/b.txt", "b"),
        ("- s3://box/new", "new", "piped"),
    ],
)
def test_cp_uploads(atoll: Atoll, line: str, key: str, content: str) -> None:
    assert atoll("cp", *line.split(), stdin=b"piped").code == 0
    assert atoll("cat", f"box/{key}").out == content


@pytest.mark.parametrize(
    ("line", "file"),
    [
        ("s3://box/k .", "k"),
        ("s3://box/k new.txt", "new.txt"),
        ("box/k docs", "docs/k"),
        ("s3://box/k docs/new.txt", "docs/new.txt"),
        ("s3://box/k typo/", "typo/k"),
        ("-r s3://box out/", "out/k"),
        ("-r s3://box out", "out/k"),
    ],
)
def test_cp_downloads(atoll: Atoll, line: str, file: str) -> None:
    ran = atoll("cp", *line.split())
    assert ran.code == 0 and Path(file).read_text() == "k"
    where = f"folder {Path('out').absolute()}" if "-r" in line else f"file {Path(file).absolute()}"
    assert f"to the local {where}" in ran.err


@pytest.mark.parametrize("form", ["json", "jsonl"])
@pytest.mark.parametrize(
    ("line", "fields"),
    [
        ("mb new", {"bucket": "new", "new": True}),
        ("get box/k", {"bucket": "box", "key": "k"}),
        ("cp s3://box/k .", {"key": "k"}),
        ("cp -r s3://box out", {"key": "k"}),
        ("rm box/k", {"command": "rm", "exit_code": 0}),
        ("rm box/k box/none", {"exit_code": 7}),
        ("profile use dev", {"command": "profile use"}),
    ],
)
def test_commands_that_change_something_print_json(
    atoll: Atoll, line: str, fields: dict[str, object], form: str
) -> None:
    found = json.loads(atoll(*line.split(), "-o", form).out)
    assert fields.items() <= (found[0] if isinstance(found, list) else found).items()


def test_json_is_never_added_to_an_object(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "no JSON" in atoll("cat", "box/k", "-o", "json").err
    monkeypatch.setenv("ATOLL_OUTPUT", "json")
    for line in ("cat box/k", "get box/k -", "cp s3://box/k -"):
        ran = atoll(*line.split())
        assert (ran.out, ran.err) == ("k", "")


@pytest.mark.parametrize("line", ["init", "dev add", "dev kill"])
def test_scripts_still_read_from_stdout_what_they_read_there(
    line: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: up to 0.15.0 these printed a sentence, as with a pid, whatever `-o` said."""
    monkeypatch.setattr(root.shared, "command_name", lambda: line)
    command = root._with_common_behaviour(click.Command("one", callback=lambda: click.echo("pid 7")))
    command.main(["-o", "json"], standalone_mode=False)
    assert capsys.readouterr().out == "pid 7\n"


def test_an_ended_session_names_both_ways_to_sign_in() -> None:
    assert "atoll login --sso" in str(remedy(Denied("ended", code="SessionEnded", status=401)))


def test_cp_prefers_a_bucket_to_a_local_name(atoll: Atoll) -> None:
    atoll("mb", "docs")
    assert atoll("cp", "s3://box/k", "docs/b.txt").code == atoll("cp", "docs/b.txt", "s3://box/c").code == 0
    assert atoll("cat", "box/c").out == "k" and Path("docs/b.txt").read_text() == "b"


def test_cp_reads_a_secret_from_stdin_once(atoll: Atoll) -> None:
    keys = ("--access-key", ACCESS_KEY, "--secret-key-file", "-")
    assert atoll("cp", "s3://box/k", "box/c", *keys, stdin=SECRET_KEY.encode()).code == 0


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("presign s3://box/k", 2, "atoll share"),
        ("share download dev/box/k", 2, "atoll share BUCKET/KEY"),
        ("admin info dev", 2, "atoll status"),
        ("admin user add", 2, "leave out `admin`"),
        ("user add ann", 2, "did you mean create?"),
        ("key rm k", 2, "did you mean revoke?"),
        ("help mirror", 2, "atoll sync"),
        ("ls --json", 2, "-o json"),
        ("--json ls", 2, "-o json"),
        ("rm -r box --dryrun", 2, "atoll ls -r"),
        ("find box -name x", 2, "write --name"),
        ("admin trace dev", 2, "atoll trace"),
        ("ls dev:box", 2, "--profile dev"),
        ("mb dev/new", 2, "--profile dev"),
        ("rm box/*.txt", 3, "does not expand"),
        ("rm -f box/*.txt", 0, "does not expand"),
        ("rm -r box/*", 3, "does not expand"),
        ("ls box/*.txt", 0, "does not expand"),
        ("cp missing.txt s3://box/", 3, "missing.txt: No such file"),
        ("cp s3://box/k typo/k", 3, "typo"),
        ("cp ./a.txt ./b.txt", 2, "are local"),
        ("cp a.txt box/k box/in/", 2, "are local: a.txt"),
        ("cp box/k ./a.txt --if-none-match *", 2, "cannot be used with a download"),
        ("cp a.txt box/k --version 1", 2, "cannot be used with an upload"),
        ("mv a.txt s3://box/", 2, "atoll cp"),
    ],
)
def test_a_habit_that_fails_names_the_way(atoll: Atoll, line: str, code: int, said: str) -> None:
    ran = atoll(*line.split())
    assert ran.code == code and said in ran.err
    assert atoll("ls", "-r", "box", "-o", "name").lines == ["k"] and Path("a.txt").read_text() == "a"


@pytest.mark.parametrize("line", ["join", "node add", "peer --seed a:7402", "serve --seeds=a"])
def test_other_ways_to_join_point_to_the_option(atoll: Atoll, line: str) -> None:
    ran = atoll(*line.split())
    assert ran.code == 2 and "--join HOST:7402" in ran.err


def test_the_advice_names_commands_and_options_that_exist(atoll: Atoll) -> None:
    known = every_option()
    for advice in (*habits.COMMANDS.values(), *habits.OPTIONS.values(), habits.NO_WILDCARDS):
        assert set(re.findall(r"--[a-z-]+", advice)) <= known
        for line in re.findall(r"`atoll ([^`|]+)", advice):
            assert atoll(*shlex.split(line), "--help").code == 0, line


def test_titles_and_labels_may_have_what_people_paste() -> None:
    for text in ("Fotos\u00a02026", "\U0001f468\u200d\U0001f469\u200d\U0001f467", "a\u3000b", "\U0001faea"):
        assert checked_title(text) == text
        check_key(text, None, None)
    for text in ("a\nb", "\x1b[0m", "a\u2028b", "\u202egpj.exe", "\ud800"):
        with pytest.raises(Invalid):
            checked_title(text)
