"""Input that is valid, but probably not what its author meant, is refused or gets a warning."""

import base64
import json
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

atoll = pytest.fixture(on_cluster)
LINE_BREAK = "has a line break"
PASSWORD = "correct horse\nbattery staple"
RULE = {"AllowedOrigins": ["https://app.example.org"], "AllowedMethods": ["GET"]}


@pytest.fixture
def name(cluster: ClusterWorld) -> Iterator[str]:
    """The name of a bucket with the object `a`, which is free for a user and a key, too."""
    name = f"typed-{secrets.token_hex(4)}"
    with cluster.client() as root:
        root.create_bucket(name, shards=1)
        root.put(name, "a", b"a")
        yield name


def warnings(atoll: Atoll, *words: str, stdin: str = "") -> list[str]:
    ran = atoll(*words, stdin=stdin.encode())
    assert ran.code == 0, ran.err
    assert "horse" not in ran.out + ran.err
    return [line for line in ran.err.splitlines() if line.startswith("warning: ")]


def test_commands_refuse_a_time_that_looks_like_months(atoll: Atoll, name: str) -> None:
    assert atoll("user", "create", name, "--no-password").code == 0
    for *command, option in (
        ("key", "create", "--user", name, "--for"),
        ("share", f"{name}/a", "--for"),
        ("audit", "--since"),
    ):
        refused = atoll(*command, option, "6M")
        assert refused.code == 2 and "6M" in refused.err
        assert atoll(*command, option, "6m").code == 0
    assert "'6M ago' could mean months" in atoll("ls", name, "--at", "6M ago").err
    (atoll.home / "secret").write_text("a secret of one line\n")
    (atoll.home / "store.toml").write_text(
        f'[keys.{name}]\nuser = "{name}"\nsecret-file = "secret"\nfor = "6M"'
    )
    refused = atoll("apply", "store.toml")
    assert refused.code == 2 and "for: the time '6M' could mean months" in refused.err


def test_setting_a_password_of_several_lines_warns_and_keeps_all_lines(
    atoll: Atoll, name: str, cluster: ClusterWorld
) -> None:
    (atoll.home / "two").write_text(f"{PASSWORD}\n")
    (atoll.home / "one").write_text("correct horse\n\n")
    for command in (("user", "create", name), ("user", "passwd", name), ("share", f"{name}/a")):
        assert LINE_BREAK in str(warnings(atoll, *command, "--password-file", "two"))
    endpoint = ("--endpoint", cluster.api_url())
    assert LINE_BREAK not in str(warnings(atoll, "share", f"{name}/a", "--password-file", "one"))
    assert not warnings(atoll, *endpoint, "login", name, "--password-file", "two")


def test_a_provisioning_file_gets_each_warning_once_with_its_place(atoll: Atoll, name: str) -> None:
    (atoll.home / "two").write_text(PASSWORD)
    (atoll.home / "secret").write_text("a secret of one line\n")
    (atoll.home / "store.toml").write_text(f"""
        [users.{name}]
        password-file = "two"
        [keys.{name}]
        user = "{name}"
        secret-file = "secret"
        [buckets.{name}]
        cors = '{json.dumps([RULE | {"AllowedOrigins": ["app.example.org"]}])}'
    """)
    for options in (["--dry-run"], []):
        of_user, of_bucket = warnings(atoll, "apply", "store.toml", *options)
        assert f"user {name}: the password {LINE_BREAK}" in of_user
        assert f"bucket {name}: the origin 'app.example.org' never matches" in of_bucket


def test_a_public_prefix_that_is_typed_as_a_path_gets_a_warning(atoll: Atoll, name: str) -> None:
    (atoll.home / "store.toml").write_text(f'[buckets.{name}]\npublic = "/site/*"')
    assert "begin with '/site/*'" in warnings(atoll, "apply", "store.toml")[0]
    assert (
        f"begin with '{name}/site/'"
        in warnings(atoll, "bucket", "policy", name, "--public", f"{name}/site/")[-1]
    )


def test_a_lifecycle_prefix_or_a_header_that_is_unlikely_to_match_is_saved_with_a_warning(
    atoll: Atoll, name: str
) -> None:
    rules = {"rules": [{"filter": {"prefix": "logs/*"}, "expire": {"days": 3}}]}
    (atoll.home / "rules.json").write_text(json.dumps(rules))
    (atoll.home / "store.toml").write_text(f"[buckets.{name}]\nlifecycle = '{json.dumps(rules)}'")
    (atoll.home / "cors.json").write_text(json.dumps([RULE | {"AllowedHeaders": ["Range; ETag"]}]))
    assert "exactly 'logs/*'" in str(warnings(atoll, "apply", "store.toml"))
    assert "exactly 'logs/*'" in str(warnings(atoll, "bucket", "lifecycle", name, "--set", "rules.json"))
    assert "'Range; ETag' never matches" in str(warnings(atoll, "bucket", "cors", name, "--set", "cors.json"))
    assert "begin with 'a/, b/'" in str(warnings(atoll, "bucket", "policy", name, "--public", "a/, b/"))
    assert not warnings(atoll, "bucket", "versioning", name, "--enable")
    (atoll.home / "store.toml").write_text(f"[buckets.{name}]\npublic = false\nversioning = false")
    assert "they cannot be restored" in str(warnings(atoll, "apply", "store.toml", "--dry-run"))
    assert (
        "3 days old; they cannot be restored"
        in warnings(atoll, "bucket", "versioning", name, "--suspend")[-1]
    )


@pytest.mark.parametrize("command", ["bucket cors {}", "bucket setting {} cors"])
def test_cors_rules_may_be_a_bare_list_and_origins_that_never_match_are_named(
    atoll: Atoll, name: str, cluster: ClusterWorld, command: str
) -> None:
    words, s3 = (*command.format(name).split(), "--set", "-"), boto(cluster)
    for rules in ([RULE], [{"origins": RULE["AllowedOrigins"], "methods": ["GET"]}]):
        s3.delete_bucket_cors(Bucket=name)
        assert not warnings(atoll, *words, stdin=json.dumps(rules))
        assert s3.get_bucket_cors(Bucket=name)["CORSRules"] == [RULE]
    odd = RULE | {"AllowedOrigins": ["https://a.example/", "b.example", "https://c.example:443"]}
    said = warnings(atoll, *words, stdin=json.dumps({"CORSRules": [odd]}))
    assert [line.split()[-1] for line in said] == [f"'https://{host}.example'" for host in "abc"]
    assert s3.get_bucket_cors(Bucket=name)["CORSRules"] == [odd]
    s3.put_bucket_cors(Bucket=name, CORSConfiguration={"CORSRules": [odd]})
    assert [atoll(*words, stdin=text).code for text in (b"[]", b"[1]", b"3")] == [2, 2, 2]


def test_curl_at_the_s3_port_is_told_the_port_of_the_api_and_no_answer_or_log_has_its_secret(
    cluster: ClusterWorld,
) -> None:
    place, pair = cluster.place(0), ":".join(cluster.credentials)
    said = []

    def curl(*words: str) -> str:
        command = ["curl", "--silent", "--include", "--noproxy", "*", *words]
        said.append(subprocess.check_output(command, text=True, timeout=PATIENCE_S))
        return said[-1]

    for options in (("-u", pair), ("-H", f"Authorization: Bearer {pair}")):
        answer = curl(*options, place.s3_url)
        assert "<Code>InvalidArgument</Code>" in answer and f"HTTP API, at port {place.port + 1}." in answer
    assert "Only one auth mechanism" in curl("-u", pair, f"{place.s3_url}/a/b?Signature=x")
    assert "Unsupported Authorization" in curl("-u", pair, "-d", "Action=GetCallerIdentity", place.s3_url)
    assert "is invalid" in curl("-H", f"Authorization: AWS {pair.replace(':', ' ')}", place.s3_url)
    date = next(line for line in said[0].splitlines() if line.startswith("Date: "))
    assert "SignatureDoesNotMatch" in curl("-H", f"Authorization: AWS {pair}", "-H", date, place.s3_url)
    for url in (place.s3_url, cluster.api_url()):  # as from a key file with Windows line ends
        assert "a valid HTTP/1.1 request" in curl("-H", f"Authorization: Bearer {pair}\r", url)
    for secret in (cluster.credentials[1], base64.b64encode(pair.encode()).decode()):
        assert not [text for text in said if secret[-12:] in text]
    assert base64.b64encode(pair.encode()).decode() not in place.log.read_text()


def test_a_changed_root_secret_is_refused_and_not_logged(tmp_path: Path) -> None:
    given = {"ATOLL_ROOT_ACCESS_KEY": "admin", "ATOLL_ROOT_SECRET_KEY": "the-first-secret"}
    with ClusterWorld(tmp_path, peers=1, environment=given) as world:
        log = world.place(0).log
        world.restart(0)
        assert "key root --replace" not in log.read_text()
        (tmp_path / "secret").write_text("the-second-secret")
        world.stop(0)
        world.start(0, "--root-secret-key-file", str(tmp_path / "secret"))
        wait_until(lambda: not world.running(0), "the peer refuses to start")
        assert log.read_text().count("`atoll key root --replace`") == 1
        world.start_again()
        assert world.credentials == ("admin", "the-first-secret")
        assert world.atoll("key", "root", "--replace", "--yes").returncode == 0
        world.stop(0)
        world.start_again()  # with the settings that it has always had
        assert "update or remove the setting" in log.read_text()
        assert "second-secret" not in log.read_text() and "first-secret" not in log.read_text()
