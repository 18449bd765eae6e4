"""Goal: TAB completes commands, buckets, keys, profiles, peers and files, and stays silent when no cluster answers."""

import fcntl
import os
import pty
import select
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.api.fake_api import FakeCluster, fake_cluster
from tests.support.cli.runner import Atoll
from tools.cli import completing, root
from tools.clikit import candidates
from tools.clikit.common_options import COMPLETE
from tools.dev.layout import Layout, peer_environment

DEADLINE_S = 60.0
Offered = Callable[..., list[str]]


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    monkeypatch.setattr(candidates, "DEADLINE_S", DEADLINE_S)
    return Atoll(tmp_path, monkeypatch)


@pytest.fixture
def offered(monkeypatch: pytest.MonkeyPatch) -> Offered:
    """Return the function that lists the completions of a line; `tail` is the part of the last word that bash replaces."""

    def ask(line: str, tail: str | None = None) -> list[str]:
        monkeypatch.setenv(completing.LINE, line)
        if tail is not None:
            monkeypatch.setenv(completing.TAIL, tail)
        kind = completing.Zsh if tail is None else completing.Bash
        told = kind(root.cli, {}, "atoll", COMPLETE).complete()
        return [row.split("\t")[1] for row in told.splitlines()]

    return ask


def test_buckets_and_keys_are_completed_folder_by_folder(
    atoll: Atoll, cluster: FakeCluster, offered: Offered
) -> None:
    """Goal: buckets are completed, then their keys folder by folder, also with spaces and colons, from the cluster that the
    options name."""
    atoll.use(cluster)
    for name in ("photos", "papers"):
        atoll("mb", name)
    for key in ("2026/a", "2026/b", "my dir/x", "at:12:30", "at:13:00"):
        atoll("put", "-", f"photos/{key}", stdin=b"x")
    assert offered("atoll get ") == ["papers/", "photos/"]
    assert offered("atoll get ph") == ["photos/"]
    assert offered("atoll get photos/") == [
        "photos/2026/",
        "photos/at:12:30",
        "photos/at:13:00",
        "photos/my dir/",
    ]
    assert offered("atoll rm papers/x photos/2026/") == ["photos/2026/a", "photos/2026/b"]
    assert offered(r"atoll cat photos/my\ d") == offered('atoll cat "photos/my d') == ["photos/my dir/"]
    assert offered("atoll rb p") == ["papers", "photos"]
    assert offered("atoll get photos/at:12", tail="12") == [
        "12:30"
    ]  # bash replaces only the part after the last colon
    assert offered("atoll node show ") == ["peer-1", "peer-2", "peer-3"]
    (atoll.home / "config.toml").unlink()
    assert offered("atoll get ph") == []
    atoll.use(cluster, "other")
    atoll("profile", "add", "nobody", "--endpoint", "http://127.0.0.1:1", "--default")
    assert offered("atoll --profile other get ph") == ["photos/"]


def test_keys_are_marked_as_paths_so_that_the_shell_quotes_spaces(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: keys are marked as paths, so that the shell quotes spaces and does not end the word after a `/`."""
    atoll.use(cluster)
    atoll("mb", "quoted")
    atoll("put", "-", "quoted/my dir/x", stdin=b"x")
    monkeypatch.setenv(completing.LINE, "atoll get quoted/")
    assert completing.Zsh(root.cli, {}, "atoll", COMPLETE).complete().startswith("path\tquoted/my dir/")
    atoll("rm", "quoted/my dir/x")
    atoll("rb", "quoted")


def test_put_completes_buckets_and_files_after_its_first_argument(
    atoll: Atoll, cluster: FakeCluster, offered: Offered
) -> None:
    """Goal: the shell itself completes the first argument of `put`, which is a file. Later arguments complete files and
    buckets."""
    atoll.use(cluster)
    atoll("mb", "photos")
    (atoll.home / "phone.txt").write_text("x")
    (atoll.home / "phrases").mkdir()
    assert offered("atoll put ph") == []
    assert offered("atoll put phone.txt ph") == ["photos/", "phone.txt", "phrases/"]
    assert offered("atoll put phone.txt phr") == []


def test_both_arguments_of_sync_complete_buckets_and_local_names(
    atoll: Atoll, cluster: FakeCluster, offered: Offered
) -> None:
    """Goal: both arguments of `sync` complete buckets and local names."""
    atoll.use(cluster)
    atoll("mb", "photos")
    (atoll.home / "phrases").mkdir()
    assert offered("atoll sync ph") == offered("atoll sync ./x ph") == ["photos/", "phrases/"]
    assert offered("atoll sync phr") == offered("atoll sync ./ph") == []


def test_profiles_dev_peers_commands_and_options_complete_without_a_cluster(
    atoll: Atoll, offered: Offered
) -> None:
    """Goal: profiles, peers of a dev cluster, commands and options are completed without a cluster. For paths the shell
    completes by itself."""
    (atoll.home / "config.toml").write_text(
        '[profiles.one]\nendpoints = ["http://127.0.0.1:1"]\n[profiles.oops]\n'
    )
    Layout(atoll.home / "atoll-data", 2, 7400, 2).data.mkdir()
    Layout(atoll.home / "atoll-data", 2, 7400, 2).save()
    assert offered("atoll profile remove o") == offered("atoll --profile o") == ["one", "oops"]
    assert offered("atoll --profile=on") == ["--profile=one"] and offered(
        "atoll --profile=on", tail="on"
    ) == ["one"]
    assert offered("atoll dev kill ") == ["peer-1", "peer-2"]
    assert offered("atoll dev --data none kill ") == []
    assert offered("atoll stat") == ["status", "stat"] and "--credentials-file" in offered("atoll ls --cred")
    assert offered("atoll ls --credentials-file ") == offered("atoll peer --root-secret-key-file ") == []


def test_completion_is_empty_and_silent_if_no_peer_answers(
    atoll: Atoll, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, offered: Offered
) -> None:
    """Goal: without a cluster, or with one that does not answer, TAB soon ends without completions or messages."""
    assert offered("atoll get ") == []
    with fake_cluster(1) as silent:
        atoll.use(silent)
        silent.peers[0].freeze()
        monkeypatch.setattr(candidates, "DEADLINE_S", 0.2)
        assert offered("atoll get ") == []
        silent.peers[0].thaw()
    assert capfd.readouterr() == ("", "")


def test_completion_works_with_the_shell_script_of_an_earlier_version(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: completion still works in a shell that has loaded the script of an earlier version."""
    monkeypatch.setenv("COMP_WORDS", "atoll\nstatu")
    monkeypatch.setenv("COMP_CWORD", "1")
    assert completing.Bash(root.cli, {}, "atoll", COMPLETE).complete() == "plain,status"


def test_bash_completes_profiles_and_files(atoll: Atoll) -> None:
    """Goal: in bash, after `eval "$(atoll completion bash)"`, TAB completes profiles and files."""
    (atoll.home / "config.toml").write_text('[profiles.production]\nendpoints = ["http://127.0.0.1:1"]\n')
    (atoll.home / "my report.txt").write_text("x")
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 200))
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(atoll.home), "TERM": "dumb", "PS1": "$ "}
    shell = subprocess.Popen(
        ["bash", "--norc", "--noprofile", "-i"], stdin=theirs, stdout=theirs, stderr=theirs, cwd=atoll.home,
        env=environment, start_new_session=True, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )  # fmt: skip
    os.close(theirs)
    seen = bytearray()

    def type_(keys: str, until: str) -> None:
        """Type keys, and wait until the terminal shows `until`."""
        seen.clear()
        os.write(ours, keys.encode())
        end = time.monotonic() + DEADLINE_S
        while until.encode() not in seen:
            ready, _, _ = select.select([ours], [], [], max(0.0, end - time.monotonic()))
            assert ready, bytes(seen)
            seen.extend(os.read(ours, 65536))

    try:
        type_(f'atoll() {{ "{sys.executable}" -m tools.cli "$@"; }}; PS1="rea""dy> "\n', "ready> ")
        type_('eval "$(atoll completion bash)"\n', "ready> ")
        type_("atoll profile use prod\t", "production ")
        type_("\x15atoll put my\t", "my\\ report.txt ")
    finally:
        shell.kill()
        shell.wait()
        os.close(ours)
