"""Signing in on the command line, with real peers."""

import asyncio
import json
import secrets

import pytest

from atoll.client.profile import load_profile
from tests.support.api.steps import PASSWORD, post
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tools.cli.cluster import top
from tools.clikit import common_options


def test_commands_use_the_session_in_the_profile_from_login_to_logout(
    atoll: Atoll, cluster: ClusterWorld
) -> None:
    """Goal: after `login` every command acts for the user. After `logout` the profile has its former keys again. Operators
    see both in the audit log."""
    name = f"ann-{secrets.token_hex(4)}"
    assert post(cluster, "/v1/auth/register", {"user": name, "password": PASSWORD}).status == 201
    atoll.use_real(cluster)
    assert "cannot ask here" in atoll("login", name).err
    assert atoll("login", name, "--password-file", "-", stdin=b"wrong\n").code == 4
    done = atoll("login", name, "--password-file", "-", stdin=f"{PASSWORD}\n".encode())
    assert done.code == 0 and "signed in" in done.err
    assert load_profile().token and load_profile().access_key is None
    assert atoll("mb", f"of-{name}").code == 0
    assert atoll("ls", "-o", "name").out.split() == [f"of-{name}"]
    assert atoll("audit").code == 4 and atoll("rb", f"of-{name}").code == 0
    token = {"Authorization": f"Bearer {load_profile().token}"}
    assert cluster.call("POST", "/v1/auth/logout", headers=token).status == 204
    ended = atoll("ls", "--endpoint", cluster.api_url(0))
    assert ended.code == 4 and "atoll login" in ended.err and "root.json" not in ended.err
    assert atoll("logout").code == 0 and atoll("logout").code == 3
    assert load_profile().access_key == cluster.credentials[0]
    rows = [
        json.loads(line)
        for line in atoll("audit", "--since", "1h", "--user", name.upper(), "-o", "jsonl").lines
    ]
    assert [(row["kind"], row["result"]) for row in rows] == [
        ("user.register", "ok"),
        ("session.begin", "InvalidCredentials"),
        ("session.begin", "ok"),
        ("bucket.create", "ok"),
        ("bucket.delete", "ok"),
        ("session.end", "ok"),
    ]
    assert not atoll("audit", "--user", name, "--until", "2020-01-01", "-o", "name").out


def test_login_with_only_an_endpoint_creates_a_default_profile(
    atoll: Atoll, cluster: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `login` with only an address makes a profile for it, which becomes the default."""
    name = f"bob-{secrets.token_hex(4)}"
    assert post(cluster, "/v1/auth/register", {"user": name, "password": PASSWORD}).status == 201
    monkeypatch.setenv("ATOLL_PASSWORD", PASSWORD)
    assert atoll("login", name, "--endpoint", cluster.api_url(1)).code == 0
    assert atoll("ls").code == 0 and atoll("logout", "--everywhere").code == 0
    assert atoll("ls").code == 4


@pytest.fixture
def signed_in(atoll: Atoll, cluster: ClusterWorld, monkeypatch: pytest.MonkeyPatch) -> str:
    """The name of a new user whose session is in the profile."""
    name = f"joe-{secrets.token_hex(4)}"
    assert post(cluster, "/v1/auth/register", {"user": name, "password": PASSWORD}).status == 201
    monkeypatch.setenv("ATOLL_PASSWORD", PASSWORD)
    assert atoll("login", name, "--endpoint", cluster.api_url(1)).code == 0
    return name


def test_logout_everywhere_needs_a_session(atoll: Atoll, cluster: ClusterWorld, signed_in: str) -> None:
    """Goal: a session that has ended cannot end the others, and `logout --everywhere` says so."""
    token = {"Authorization": f"Bearer {load_profile().token}"}
    assert cluster.call("POST", "/v1/auth/logout", headers=token).status == 204
    refused = atoll("logout", "--everywhere", "--endpoint", cluster.api_url(0))
    assert refused.code == 4 and "other sessions" in refused.err and "atoll login" in refused.err
    assert atoll("logout").code == 0


def test_top_uses_the_session(atoll: Atoll, signed_in: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the client of `top` acts for the user who has signed in."""
    assert atoll("mb", signed_in).code == 0
    monkeypatch.setattr(common_options, "current", common_options.Settings)

    async def buckets() -> list[str]:
        source = top._source(None)
        try:
            client = source.client()
            assert client is not None
            return [bucket.name for bucket in await client.buckets()]
        finally:
            await source.close()

    assert asyncio.run(buckets()) == [signed_in] and atoll("rb", signed_in).code == 0


def test_bench_refuses_a_session_and_asks_for_an_access_key(atoll: Atoll, signed_in: str) -> None:
    """Goal: `bench` refuses a session, and says how to give an access key."""
    refused = atoll("bench")
    assert refused.code == 2 and "session" in refused.err and "--credentials-file" in refused.err


def test_env_prints_a_users_access_key_and_refuses_a_session(
    atoll: Atoll, cluster: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `env` prints the S3 address and the user's access key. With a session alone it says how to create a key, as S3
    needs one."""
    name = f"eve-{secrets.token_hex(4)}"
    assert post(cluster, "/v1/auth/register", {"user": name, "password": PASSWORD}).status == 201
    monkeypatch.setenv("ATOLL_PASSWORD", PASSWORD)
    assert atoll("login", name, "--endpoint", cluster.api_url(1)).code == 0
    refused = atoll("env")
    assert refused.code == 2 and not refused.out and "atoll key create" in refused.err
    key = atoll("key", "create", "-o", "json")
    (atoll.home / "key.json").write_bytes(key.raw)
    told = atoll("--credentials-file", "key.json", "env", "-o", "json").json
    assert told["AWS_ACCESS_KEY_ID"] == key.json["access_key"]
    atoll.use_real(cluster, 1)
    assert told["AWS_ENDPOINT_URL"] == atoll("env", "-o", "json").json["AWS_ENDPOINT_URL"]


@pytest.mark.parametrize("command", ["doctor", "env"])
def test_a_secret_key_on_stdin_is_read_only_once(atoll: Atoll, cluster: ClusterWorld, command: str) -> None:
    """Goal: `--secret-key-file -` works for commands that need both the profile and a client."""
    access, secret = cluster.credentials
    keys = ("--access-key", access, "--secret-key-file", "-")
    ran = atoll(command, "--endpoint", cluster.api_url(0), *keys, stdin=secret.encode())
    assert "is empty" not in ran.out + ran.err and ("API" if command == "doctor" else access) in ran.out
