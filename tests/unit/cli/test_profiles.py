"""Profiles: a broken one is never written, and one in the file does not affect the others."""

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.client import Client, NodeInfo
from atoll.client.profile import load_profile, load_profiles
from atoll.errors import Invalid, Unavailable
from tests.support.cli.runner import Atoll
from tests.support.network.certificates import new_authority
from tools.clikit.profiles import set_token, write_profile

AT = ("--endpoint", "http://127.0.0.1:1")


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    monkeypatch.setattr(Client, "members", Mock(side_effect=Unavailable("no peer answers")))
    return Atoll(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ('{"access_key": "AK", "secret_key": ""}', "no secret_key, or an empty one"),
        ('{"access_key": "AK", "secret_key": null}', "no secret_key, or an empty one"),
        ('{"access_key": " ", "secret_key": "SK"}', "no access_key, or an empty one"),
        ('{"secret_key": "SK"}', "no access_key, or an empty one"),
        ('{"access_key": ["AK"], "secret_key": true}', "no access_key, or an empty one"),
        ('["AK", "SK"]', "no access_key"),
        ('{"access_key": "AK",\n "secret_key": "SK",}', "is not JSON: line 2"),
        ("", "is empty; it should hold"),
    ],
)
def test_credentials_without_a_key_are_refused(atoll: Atoll, content: str, said: str) -> None:
    """Goal: if a credentials file lacks a key, the error names the file and what is missing, and no profile is written."""
    (atoll.home / "keys.json").write_text(content)
    refused = atoll("profile", "add", "one", *AT, "--credentials-file", "keys.json")
    assert refused.code == 2 and "keys.json" in refused.err and said in refused.err
    assert not (atoll.home / "config.toml").exists()
    assert atoll("ls", *AT, "--credentials-file", "keys.json").code == 2


def test_a_key_may_look_like_a_number(atoll: Atoll) -> None:
    """Goal: a key of digits is accepted without quotes."""
    (atoll.home / "keys.json").write_text('{"access_key": 12, "secret_key": "SK"}')
    assert atoll("profile", "add", "one", *AT, "--credentials-file", "keys.json").code == 0
    assert load_profile().access_key == "12"


def test_an_empty_key_on_the_command_line_is_refused(atoll: Atoll) -> None:
    """Goal: an empty key, as from `--access-key "$UNSET"`, is refused."""
    (atoll.home / "secret").write_text("SK")
    refused = atoll("profile", "add", "one", *AT, "--access-key", "", "--secret-key-file", "secret")
    assert (
        refused.code == 2 and "belong together" in refused.err and not (atoll.home / "config.toml").exists()
    )


def test_a_broken_profile_leaves_the_others_usable(atoll: Atoll) -> None:
    """Goal: if one profile is broken, the others can be listed, used, added and removed. An error names the broken one,
    which can be replaced or removed."""
    broken = '[profiles.bad]\nendpoints = ["http://127.0.0.1:1"]\naccess_key = "AK"\nsecret_key = ""\n'
    good = '[profiles.good]\nendpoints = ["http://127.0.0.1:2"]\n'
    path = atoll.home / "config.toml"
    path.write_text(broken + good)
    listed = atoll("profile", "list", "-o", "name")
    assert (listed.code, listed.out) == (0, "good\n")
    assert "[profiles.bad]: access_key and secret_key belong together" in listed.err
    assert "atoll profile remove bad" in listed.err
    assert load_profile("good").endpoints == ("http://127.0.0.1:2",)
    for found in (lambda: load_profile("bad"), load_profiles):
        with pytest.raises(Invalid, match="belong together"):
            found()
    assert atoll("profile", "use", "good").code == 0 and load_profile().name == "good"
    assert atoll("profile", "add", "more", *AT).code == 0 and load_profile().name == "good"
    assert atoll("profile", "remove", "bad").code == 0
    assert sorted(load_profiles()[0]) == ["good", "more"]
    path.write_text(broken + good)
    assert atoll("profile", "add", "bad", *AT).code == 0 and sorted(load_profiles()[0]) == ["bad", "good"]


@pytest.mark.parametrize(
    "text", ['profiles = "x"\n', "default = 5\n", "[[profiles]]\nname = 1\n", "[profiles"]
)
def test_an_invalid_profile_file_is_reported_and_left_unchanged(atoll: Atoll, text: str) -> None:
    """Goal: if the file cannot be parsed, every command names it and changes nothing in it."""
    path = atoll.home / "config.toml"
    path.write_text(text)
    for words in (("add", "one", *AT), ("list",), ("use", "one"), ("remove", "one")):
        refused = atoll("profile", *words)
        assert refused.code == 2 and str(path) in refused.err and "mend it by hand" in refused.err, words
    assert path.read_text() == text


def test_only_addresses_that_lead_to_the_same_cluster_are_stored(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: none that is dead, of another cluster, or without TLS. With --add-endpoint the list is the user's."""
    given, good, dead, foreign = (f"https://{host}.invalid:1" for host in "abcd")
    urls = (given, good, dead, foreign, "http://e.invalid:1", "")

    def members(client: Client, brief: bool) -> list[NodeInfo]:
        (asked,) = client._core.book.urls()
        if asked == dead:
            raise Unavailable("no peer answers")
        return [NodeInfo(f"{asked == foreign}{url}", "", "alive", url, {}) for url in urls]

    monkeypatch.setattr(Client, "members", members)
    added = atoll("profile", "add", "one", "--endpoint", given)
    assert load_profile().endpoints == (given, good) and f"now: {dead}, {foreign}" in added.err
    atoll("profile", "add", "one", "--endpoint", given, "--add-endpoint", dead)
    assert load_profile().endpoints == (given, dead)
    alone = atoll("profile", "add", "one", "--endpoint", dead)
    assert (alone.code, load_profile().endpoints) == (0, (dead,)) and "no peer answers" in alone.err


@pytest.mark.parametrize(
    ("more", "keeps"),
    [
        ((), True),
        (("--endpoint", "https://127.0.0.1:2"), True),
        (("--endpoint", "https://127.0.0.1:3"), False),
    ],
)
def test_a_new_authority_keeps_the_rest_of_a_profile(
    atoll: Atoll, more: tuple[str, ...], keeps: bool
) -> None:
    """Goal: the remedy for a refused certificate works as printed, but keys never follow to another address."""
    (file := atoll.home / "new.pem").write_bytes(new_authority().pem)
    write_profile("one", ["https://127.0.0.1:1", "https://127.0.0.1:2"], "AK", "SK", ca_file="/gone.pem")
    set_token("one", "session")
    before = load_profile("one")
    assert atoll("profile", "add", "one", *more, "--ca-file", str(file)).code == 0
    after = load_profile("one")
    assert after == replace(before, ca_file=str(file)) if keeps else after.access_key is None
    assert atoll("profile", "add", "other", "--ca-file", str(file)).code == 2
