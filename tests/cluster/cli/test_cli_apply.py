"""`atoll apply`, what `serve --apply` does at a start, and given access keys, with real peers and boto3."""

import json
import logging
import re
import secrets
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client, Denied, NotFound, Unavailable
from tests import ROOT
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.documents import fences
from tests.support.s3.world import boto, code_of
from tools.apply import changes
from tools.apply.command import apply_at_start, startup_spec

SECRET = "wJalr/K7MDENG+bPx:RfiCY=KEY"
SMALL = """
[users.ann-@]
[buckets.one-@]
tenant = "ann-@"
shards = 1
quota = "1GB"
[buckets.two-@]
shards = 1
[keys.key-@]
user = "ann-@"
secret-file = "secret"
"""
EVERYTHING = """
[tenants.team-@]
quota = "1TB"
quota-objects = 1000
[tenants.off-@]
enabled = false
[users.off-@]
enabled = false
[users.ann-@]
tenant = "TEAM-@"
email = "ann-@%example.org"
phone = "+43 1 234567"
role = "viewer"
quota = "1GiB"
password-file = "secret"
[buckets.one-@]
tenant = "team-@"
shards = 2
title = "One"
quota-objects = 5
lock = { mode = "Governance", days = 1 }
expire = "30d"
public = "site/"
public-access-block.block_public_policy = true
cors = '{"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}'
tagging.tags.team = "web"
notify = { to = "hook-@", events = "put", suffix = ".jpg" }
[keys.key-@]
user = "ann-@"
secret-file = "secret"
label = "logs"
for = "90d"
read = "one-@"
write = ["one-@/in/"]
unlock = true
"""


@dataclass
class Desk:
    """Applies files in which @ stands for this test's mark, and % for @."""

    atoll: Atoll
    root: Client
    mark: str

    def __call__(self, name: str) -> str:
        return f"{name}-{self.mark}"

    def write(self, text: str) -> Path:
        file = self.atoll.home / "store.toml"
        file.write_text(text.replace("@", self.mark).replace("%", "@"))
        return file

    def apply(self, text: str, *options: str) -> Ran:
        ran = self.atoll("apply", str(self.write(text)), *options)
        assert SECRET not in ran.out + ran.err
        return Ran(ran.code, ran.raw.replace(self.mark.encode(), b"@"), ran.err.replace(self.mark, "@"))

    def start(self, text: str, names: str = "", client: Any = None) -> None:
        wanted = startup_spec(self.write(text), names.replace("@", self.mark))
        assert wanted is not None
        apply_at_start(wanted, client or self.root)

    def agrees(self, text: str) -> bool:
        ran = self.apply(text, "--dry-run")
        return (ran.code, ran.out) == (0, "") and "nothing to change" in ran.err


def desk_at(world: ClusterWorld, home: Path, monkeypatch: pytest.MonkeyPatch, root: Client) -> Desk:
    atoll = Atoll(home, monkeypatch)
    atoll.use_real(world, *range(world.layout.peers))
    (home / "secret").write_text(SECRET + "\n")
    return Desk(atoll, root, secrets.token_hex(4))


@pytest.fixture
def desk(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Desk]:
    with cluster.client() as root:
        yield desk_at(cluster, tmp_path, monkeypatch, root)


def fetch(url: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(
            urllib.request.Request(url, body, headers or {}), timeout=PATIENCE_S
        ) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read()


def test_the_example_of_the_manual_gives_a_program_its_bucket(desk: Desk, cluster: ClusterWorld) -> None:
    (example,) = fences(ROOT / "docs" / "accounts.md", "toml")
    (desk.atoll.home / "loki.txt").write_text(SECRET)
    example = re.sub(r"\b(loki(?!\.txt)|monitoring|www)\b", r"\1-@", example)
    planned = desk.apply(example, "--dry-run")
    assert planned.code == 0 and "nothing was changed" in planned.err
    with pytest.raises(NotFound):
        desk.root.user(desk("monitoring"))
    made = desk.apply(example)
    warning, summary = made.err.splitlines()
    assert "will delete ALL objects in the bucket once they are 30 days old" in warning
    assert (made.code, summary) == (0, "7 changes made") and made.lines == planned.lines
    again = desk.apply(example)
    assert (again.code, again.out) == (0, "") and again.err.startswith("nothing to change")

    s3, site = boto(cluster, 1, key=(desk("loki"), SECRET)), f"{desk('www')}.example.org"
    assert "expiry-date" in s3.put_object(Bucket=desk("loki"), Key="a", Body=b"line")["Expiration"]
    assert s3.get_object(Bucket=desk("loki"), Key="a")["Body"].read() == b"line"
    with pytest.raises(ClientError) as refused:
        s3.put_object(Bucket=site, Key="a", Body=b"")
    assert code_of(refused)[0] == 403
    desk.root.put(site, "index.html", b"hello")
    assert fetch(f"{cluster.place(2).s3_url}/{site}/index.html") == (200, b"hello")
    assert not [place for place in cluster.layout.places if SECRET in place.log.read_text()]


def test_compression_is_switched_on_left_alone_and_switched_off(desk: Desk) -> None:
    for line, compressed in (("compress = true", True), ("", True), ("compress = false", False)):
        file = f"[buckets.logs-@]\nshards = 1\n{line}"
        assert desk.apply(file).code == 0 and desk.agrees(file)
        assert desk.root.bucket(desk("logs")).compressed == compressed
    assert desk.apply('[buckets.logs-@]\ncompress = "zstd"').code == 2


def test_everything_is_set_changed_in_another_tenant_and_nothing_deleted(
    desk: Desk, cluster: ClusterWorld
) -> None:
    root, one, team = desk.root, desk("one"), desk("team")
    refused = desk.apply(EVERYTHING)
    assert (refused.code, refused.out) == (
        3,
        "",
    ) and "[buckets.one-@]: there is no webhook 'hook-@'" in refused.err
    root.create_target(desk("hook"), cluster.api_url(0), local=True)  # nothing is stored, so nothing is sent
    assert desk.apply(EVERYTHING).code == 0 and desk.agrees(EVERYTHING)
    ann, bucket, (key,) = root.user(desk("ann")), root.bucket(one), root.access_keys(user=desk("ann"))
    assert (ann.tenant, ann.role, ann.max_bytes, ann.password) == (team, "viewer", 1 << 30, True)
    assert (root.tenant(team).max_objects, root.tenant(desk("off")).state) == (1000, "disabled")
    assert (root.user(desk("off")).state, root.user(desk("off")).tenant) == ("disabled", desk("off"))
    assert (bucket.tenant, bucket.shards, bucket.title, bucket.max_objects) == (team, 2, "One", 5)
    assert (bucket.versioning, bucket.lock) == ("enabled", {"mode": "governance", "days": 1, "years": 0})
    assert root.bucket_setting(one, "tagging", tenant=team) == {"tags": {"team": "web"}}
    assert root.bucket_setting(one, "notifications", tenant=team)["rules"][0]["events"] == [
        "s3:ObjectCreated:*"
    ]
    assert key.unlock and key.expires is not None and (key.expires - key.created).days == 90
    with pytest.raises(NotFound):
        root.list_page(one)

    (desk.atoll.home / "secret").write_text("another secret")
    changed = """
    [users.ann-@]
    role = "user"
    password-file = "secret"
    [buckets.one-@]
    tenant = "team-@"
    title = ""
    quota-objects = "none"
    expire = false
    public = false
    notify = false
    [keys.key-@]
    user = "ann-@"
    secret-file = "secret"
    read-only = true
    """
    assert desk.apply(changed).lines == [
        "user ann-@: role viewer -> user",
        "bucket one-@: title One -> none",
        "bucket one-@: quota-objects 5 -> none",
        "bucket one-@: no longer public by its policy",
        "bucket one-@: lifecycle removed",
        "bucket one-@: notifications removed",
        "key key-@: secret, rights, unlock changed",
    ]
    assert desk.agrees(changed) and root.bucket_setting(one, "cors", tenant=team)
    assert root.access_keys(user=desk("ann"))[0].label == "logs"
    login = json.dumps({"user": desk("ann"), "password": SECRET})
    assert cluster.call("POST", "/v1/auth/login", login, authorised=False).status == 200, (
        "the first password stays"
    )
    root.delete_target(desk("hook"))


def test_what_the_cluster_would_refuse_stops_the_file_before_any_change(
    desk: Desk, cluster: ClusterWorld
) -> None:
    assert desk.apply(SMALL + "[buckets.kept-@]\nshards = 1\nlock = true\n[tenants.team-@]").code == 0
    key = '\nuser = "new-@"\nsecret-file = "secret"'
    for entry, (code, words) in {
        "[buckets.one-@]": (6, 'belongs to another tenant; write tenant = "ann-@"'),
        '[buckets.two-@]\ntenant = "ann-@"': (6, "`atoll bucket set two-@ --tenant ann-@`"),
        "[buckets.two-@]\nshards = 2": (6, "has 1 shards"),
        "[buckets.kept-@]\nversioning = false": (6, "has object lock"),
        "[buckets.six-@]\nencrypt = true": (6, "no peer has a master key"),
        '[buckets.six-@]\ntenant = "nobody-@"': (3, "there is no tenant 'nobody-@'"),
        "[users.team-@]": (6, "there is a tenant of this name"),
        "[keys.key-@]" + key: (6, "belongs to user 'ann-@'"),
        f"[keys.{cluster.credentials[0]}]" + key: (6, "is the root key"),
        "[keys.six-@]" + key.replace("new", "nobody"): (3, "there is no user 'nobody-@'"),
    }.items():
        ran = desk.apply(f"[users.new-@]\n{entry}")
        assert (ran.code, ran.out) == (code, "") and words in ran.err and entry.split("\n")[0] in ran.err, (
            entry
        )
    with pytest.raises(NotFound):
        desk.root.user(desk("new"))
    assert 'cannot use bucket two-@, which is another tenant\'s; it needs tenant = "ann-@"' in (
        desk.apply(SMALL + 'read = "two-@"', "--dry-run").err
    )

    desk.root.revoke_access_key(desk("key"))
    ran = desk.apply(SMALL)
    assert (ran.code, ran.out) == (0, "") and "warning: key key-@: was revoked" in ran.err
    assert desk.root.access_keys(user=desk("ann")) == []


def test_several_machines_apply_one_file_at_once(desk: Desk, cluster: ClusterWorld) -> None:
    text = "[tenants.team-@]\n" + SMALL.replace('"1GB"', '"1GB"\nlock = true\npublic = true\nexpire = "1d"')
    wanted = startup_spec(desk.write(text), "")
    assert wanted is not None

    def start(peer: int) -> None:
        with cluster.client(peer % 3, pin=True) as client:
            apply_at_start(wanted, client)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(start, range(4)))
    assert desk.agrees(text)
    assert [one.name for one in desk.root.tenants() if desk.mark in one.name] == [desk("ann"), desk("team")]
    assert len(desk.root.users(search=desk.mark)) == len(desk.root.access_keys(user=desk("ann"))) == 1


def test_a_machine_that_is_overtaken_is_not_stopped_by_the_other_s_block(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "[buckets.one-@]\nshards = 1\npublic = true\npublic-access-block.block_public_policy = true"
    put = desk.root.set_bucket_setting

    def overtaken(*arguments: Any, **named: Any) -> None:
        assert desk.apply(text).code == 0
        put(*arguments, **named)

    monkeypatch.setattr(desk.root, "set_bucket_setting", overtaken)
    desk.start(text)
    assert desk.agrees(text)


def test_a_start_undoes_nothing_by_a_crash_a_new_secret_or_an_old_file(
    desk: Desk, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    root, secret = desk.root, desk.atoll.home / "secret"
    caplog.set_level(logging.INFO, "atoll.apply")

    def crash(*_: object, **__: object) -> None:
        raise Unavailable("the machine has gone")

    def has_secret(text: str) -> bool:
        return not root.give_access_key(desk("key"), text, user=desk("ann"), replace=True, plan=True).changed

    with monkeypatch.context() as patch:
        patch.setattr(changes, "RETRY_DELAYS_S", ())
        patch.setattr(root, "change_bucket", crash)
        with pytest.raises(Unavailable, match=r"\[buckets.one-"):
            desk.start(SMALL)
    desk.start(SMALL)
    assert desk.agrees(SMALL)

    root.change_bucket(desk("one"), max_bytes=5)
    root.delete_bucket(desk("two"))
    desk.start(SMALL)
    assert "was applied before" in caplog.messages[-1]
    secret.write_text("the new secret")
    desk.start(SMALL, "six-@")
    assert has_secret("the new secret") and root.bucket(desk("six"))
    secret.write_text(SECRET)
    desk.start(SMALL)  # a machine that still has the old one
    assert has_secret("the new secret") and root.bucket(desk("one")).max_bytes == 5
    assert desk("two") not in [one.name for one in root.buckets()]

    assert len(desk.apply(SMALL).lines) == 3, "by hand, everything is applied"
    secret.write_text("the new secret")
    desk.start(SMALL, "six-@")
    assert has_secret(SECRET) and SECRET not in caplog.text and "new secret" not in caplog.text


def test_given_keys_of_usual_spellings_work_on_both_ports(desk: Desk, cluster: ClusterWorld) -> None:
    ann, box = desk("ann"), desk("box")
    desk.root.create_user(ann)
    desk.root.create_bucket(box, shards=1, tenant=ann)
    letters = "".join(secrets.choice("ABCDEFGH234567") for _ in range(15))
    for name in (f"AKIA{letters}E", f"GK{secrets.token_hex(12)}", f"a.b_c+{desk.mark}@example~"):
        ran = desk.atoll("key", "create", name, "--user", ann, "--secret-file", "-", stdin=SECRET.encode())
        assert ran.code == 0 and name in ran.out and SECRET not in ran.out + ran.err
        with Client(cluster.api_url(1), access_key=name, secret_key=SECRET, patience_s=PATIENCE_S) as client:
            client.put(box, "a", name.encode())
            assert name in [one.access_key for one in client.access_keys()]
            with pytest.raises(Denied, match="operator"):
                client.give_access_key(desk("mine"), SECRET, user=ann)
        for version in ("s3v4", "s3"):
            s3 = boto(cluster, 2, key=(name, SECRET), signature_version=version)
            assert s3.get_object(Bucket=box, Key="a")["Body"].read() == name.encode()
            assert fetch(s3.generate_presigned_url("get_object", {"Bucket": box, "Key": "a"})) == (
                200,
                name.encode(),
            )
            form = s3.generate_presigned_post(box, "b")
            parts = [f'name="{field}"\r\n\r\n{value}' for field, value in form["fields"].items()]
            parts.append('name="file"; filename="b"\r\n\r\nposted')
            body = (
                "".join(f"--B\r\nContent-Disposition: form-data; {part}\r\n" for part in parts) + "--B--\r\n"
            )
            assert (
                fetch(form["url"], body.encode(), {"Content-Type": "multipart/form-data; boundary=B"})[0]
                == 204
            )
        differs = desk.atoll(
            "key", "create", name, "--user", ann, "--secret-file", "-", stdin=b"another secret"
        )
        assert differs.code == 6 and "exists, and differs" in differs.err
        assert desk.atoll("key", "revoke", name).code == 0
    mistaken = desk.atoll(
        "key", "create", "--access-key", "loki", "--secret-key-file", "secret", "--user", ann
    )
    assert mistaken.code == 4 and "atoll key create loki --secret-file" in mistaken.err


def test_a_user_applies_buckets_of_the_own_tenant_only(desk: Desk) -> None:
    assert desk.apply(SMALL).code == 0
    as_ann = ("--access-key", desk("key"), "--secret-key-file", "secret")
    assert desk.apply('[buckets.one-@]\nexpire = "1d"', *as_ann).lines == ["bucket one-@: lifecycle set"]
    assert desk.apply('[buckets.two-@]\ntenant = "operators"\npublic = true', *as_ann).code == 4


def test_a_new_policy_goes_before_its_block_and_after_what_it_denies(desk: Desk) -> None:
    bucket, arn = "[buckets.one-@]\nshards = 1\n", '"arn:aws:s3:::one-@"'
    assert desk.apply(f"{bucket}public-access-block.block_public_policy = true").code == 0
    assert desk.apply(f"{bucket}public-access-block = false\npublic = true").code == 0
    deny = f'{{ Effect = "Deny", Principal = "*", Action = "s3:PutBucketTagging", Resource = {arn} }}'
    allow = f'{{ Effect = "Allow", Principal = "*", Action = "s3:ListBucket", Resource = {arn} }}'
    assert desk.apply(f'{bucket}policy.Statement = [{deny}, {allow}]\ntagging.tags.a = "b"').code == 0
    refused = desk.apply(f"{bucket}public = false")
    assert refused.code == 6 and "give the whole `policy`" in refused.err, "the Deny would end, too"
    desk.root.delete_bucket(desk("one"))


def test_a_user_that_a_crash_left_new_is_finished_but_no_unconfirmed_registration(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Method: the answers about an active user are given the state `new`."""
    monkeypatch.setattr(changes, "RETRY_DELAYS_S", ())
    real = Client.user
    monkeypatch.setattr(Client, "user", lambda client, name: replace(real(client, name), state="new"))
    desk.root.create_user(desk("ann"), password=SECRET)
    assert desk.apply("[users.ann-@]").lines == ["user ann-@: creation finished"]
    desk.root.change_user(desk("ann"), email=f"{desk.mark}@example.org")
    refused = desk.apply('[users.ann-@]\nrole = "operator"')
    assert (refused.code, refused.out) == (6, "") and "has not confirmed" in refused.err


def test_apply_and_bucket_settings_print_json(cluster: ClusterWorld, tmp_path: Path) -> None:
    def printed(*words: str) -> Any:
        return json.loads(cluster.atoll(*words, "-o", "json").stdout)

    (file := tmp_path / "file").write_text("[buckets.as-json]")
    for more, made in ((["--dry-run"], False), ([], True)):
        (row,) = printed("apply", str(file), *more)
        assert (row["kind"], row["name"], row["made"]) == ("bucket", "as-json", made)
    assert printed("apply", str(file)) == []
    assert printed("bucket", "policy", "as-json", "--public", "a/")["exit_code"] == 0
    assert "Statement" in printed("bucket", "policy", "as-json")


def test_a_title_is_shown_as_it_was_typed_and_with_the_tenant(cluster: ClusterWorld) -> None:
    assert cluster.atoll("mb", "titled").returncode == 0
    for words in (["bucket", "set", "titled", "--title", "Fotos\u00a02026"], ["stat", "titled"]):
        shown = cluster.atoll(*words).stdout
        assert "Fotos\u00a02026" in shown and re.search(r"^tenant +\w", shown, re.MULTILINE)
