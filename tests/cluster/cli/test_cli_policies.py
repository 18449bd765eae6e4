"""`atoll policy`, `atoll group`, `atoll key check`, and policies in `atoll apply`, with real peers and boto3."""

import json
import re
import secrets
import shlex
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client, Invalid, NotFound
from tests import ROOT
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.documents import FENCE
from tests.support.s3.world import boto, code_of
from tests.support.waiting import wait_until
from tools.apply import changes
from tools.apply.command import apply_at_start, startup_spec
from tools.cli import completing, root
from tools.clikit import candidates, exits
from tools.clikit.common_options import COMPLETE

SECRET = "very-secret-words"
READING = '{"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}'


def example(heading: str, language: str) -> str:
    """The first block in this language below a heading of the manual."""
    below = (ROOT / "docs" / "identity.md").read_text().partition(f"## {heading}\n")[2]
    return str(next(body for written, body in FENCE.findall(below) if written == language))


@dataclass
class Desk:
    """Runs lines and files with this test's mark on the names of tenants, users, buckets and keys."""

    atoll: Atoll
    root: Client
    mark: str

    def marked(self, text: str) -> str:
        return re.sub(
            r"\b(team|other|homes|shared|vault|ann|ben|nas|loki|scanner)\b(?!\.json)",
            rf"\1-{self.mark}",
            text,
        )

    def __call__(self, line: str, stdin: str = "") -> Ran:
        ran = self.atoll(*shlex.split(self.marked(line), comments=True), stdin=stdin.encode())
        mark = f"-{self.mark}"
        return Ran(ran.code, ran.raw.replace(mark.encode(), b""), ran.err.replace(mark, ""))

    def script(self, text: str) -> None:
        for line in text.strip().splitlines():
            command, _, file = line.strip().removeprefix("atoll ").partition(" > ")
            ran = self(command)
            assert ran.code == 0, (line, ran)
            if file:
                Path(file).write_bytes(ran.raw)

    def apply(self, text: str, options: str = "") -> Ran:
        Path("store.toml").write_text(self.marked(text))
        return self(f"apply store.toml {options}")


@pytest.fixture
def desk(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Desk]:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster, 0)  # one peer sees its own changes at once
    Path("secret").write_text(SECRET)
    Path("reading.json").write_text(READING)
    Path("home.json").write_text(example("A home folder for each user", "json"))
    with cluster.client() as client:
        yield Desk(atoll, client, secrets.token_hex(4))


def key_in(file: str) -> tuple[str, str]:
    found = json.loads(Path(file).read_text())
    return found["access_key"], found["secret_key"]


def is_refused(call: Callable[..., Any], **arguments: Any) -> bool:
    with pytest.raises(ClientError) as refused:
        call(**arguments)
    return code_of(refused) == (403, "AccessDenied")


def test_a_key_for_one_folder(desk: Desk, cluster: ClusterWorld) -> None:
    desk.script(example("A key for one folder", "sh"))
    s3, shared = boto(cluster, key=key_in("scanner.json")), desk.marked("shared")
    inside, outside, *said = example("A key for one folder", "console").splitlines()
    assert desk(inside.removeprefix("$ atoll ")).code == 0
    refused = desk(outside.removeprefix("$ atoll "))
    assert refused.err.replace(key_in("scanner.json")[0], "KEY").splitlines() == said
    s3.put_object(Bucket=shared, Key="inbox/a", Body=b"")
    assert is_refused(s3.put_object, Bucket=shared, Key="inbox-old/a", Body=b"")


def test_the_examples_of_the_manual(desk: Desk, cluster: ClusterWorld) -> None:
    Path("home.json").write_text(desk.marked(Path("home.json").read_text()))
    desk.script(example("A home folder for each user", "sh"))
    homes, ann, vault = desk.marked("homes ann vault").split()
    s3 = boto(cluster, key=key_in("ann.json"))
    s3.put_object(Bucket=homes, Key=f"{ann}/a.txt", Body=b"mine")
    assert s3.list_objects_v2(Bucket=homes, Prefix=f"{ann}/")["KeyCount"] == 1
    assert is_refused(s3.put_object, Bucket=homes, Key="ben/a.txt", Body=b"")
    assert is_refused(s3.list_objects_v2, Bucket=homes)
    in_a_file = desk.apply(example("In a file", "toml"))
    assert (in_a_file.code, in_a_file.out) == (0, "") and "nothing to change" in in_a_file.err
    assert is_refused(boto(cluster).put_object, Bucket=homes, Key="a", Body=b"")
    assert is_refused(s3.list_buckets) and "homes" in desk("ls --credentials-file ann.json").out
    locating = {"Effect": "Allow", "Action": "s3:GetBucketLocation", "Resource": f"arn:aws:s3:::{homes}"}
    Path("locating.json").write_text(json.dumps({"Statement": [locating]}))
    desk.script("policy set locating locating.json --tenant team\nuser set ann --policy locating")
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == [homes]
    desk.script("user set ann --policy ''")

    key = key_in("ann.json")[0]
    desk.script(example("Find out why a request is denied", "sh").replace("KEY", key))
    allowed = desk(f"key check {key} s3:getobject s3://homes/ann/a.txt")
    assert allowed.code == 0 and allowed.out.startswith("allowed") and "OwnFiles" in allowed.out
    refused = desk(f"key check {key} GetObject homes/ben/a.txt -o json")
    assert (refused.code, refused.json["allowed"]) == (exits.DENIED, False)
    assert desk(f"key check {key} ListBucket homes").code == exits.DENIED
    slip = desk(f"key check {key} GetObjekt homes/a")
    assert slip.code == exits.USAGE and "s3:GetObject" in slip.err
    assert desk("key check nobody GetObject homes/a").code == exits.NOT_FOUND

    desk.script(example("A key for a backup program", "sh"))
    s3 = boto(cluster, key=key_in("nas.json"))
    version = s3.put_object(Bucket=vault, Key="a", Body=b"kept")["VersionId"]
    s3.delete_object(Bucket=vault, Key="a")
    assert is_refused(s3.delete_object, Bucket=vault, Key="a", VersionId=version)
    assert is_refused(s3.put_bucket_versioning, Bucket=vault, VersioningConfiguration={"Status": "Suspended"})
    assert is_refused(s3.get_object, Bucket=homes, Key=f"{ann}/a.txt")
    assert s3.get_object(Bucket=vault, Key="a", VersionId=version)["Body"].read() == b"kept"


def test_actions_without_a_resource_of_their_kind_are_warned_of(desk: Desk) -> None:
    Path("idle.json").write_text(READING.replace('"*"', '"arn:aws:s3:::box"'))
    desk.script("user create ann --no-password")
    for file, warned in (("idle.json", True), ("reading.json", False)):
        entries = f'[policies.vault]\nfile = "{file}"\n'
        entries += f'[keys.nas]\nuser = "ann"\nsecret-file = "secret"\npolicy-file = "{file}"'
        for ran, count in (
            (desk(f"policy set homes {file}"), 1),
            (desk(f"key create --user ann --policy-file {file}"), 1),
            (desk(f"key create loki-{file} --secret-file secret --user ann --policy-file {file}"), 1),
            (desk.apply(entries), 2),
        ):
            assert ran.code == 0 and ran.err.count("warning: ") == warned * count, ran
            assert ran.err.count("for no object: add a resource such as arn:aws:s3:::box/*") == warned * count
    desk.script("policy delete homes vault --yes")


@pytest.mark.parametrize(
    ("kind", "before", "after"),
    [("policy", "home.json", "reading.json"), ("group", "--policy readwrite", "--policy readonly")],
)
def test_an_operator_names_the_tenant_if_another_has_the_name(
    desk: Desk, kind: str, before: str, after: str
) -> None:
    def stored() -> list[Any]:
        return [desk(f"{kind} list --tenant {tenant} -o json").json for tenant in ("team", "operators")]

    def all_are_refused() -> None:
        was = stored()
        lines = [f"{kind} set vault {after}", f"{kind} delete homes vault --yes"]
        for line in [*lines, "policy show vault"] if kind == "policy" else lines:
            ran = desk(line)
            assert ran.code == exits.USAGE and "--tenant team, or --tenant operators" in ran.err, ran
        with pytest.raises(Invalid, match="in tenant team"):
            getattr(desk.root, f"delete_{kind}")(desk.marked("vault"))
        assert stored() == was

    desk.script(f"tenant create team\n{kind} set vault {before} --tenant team")
    desk.script(f"{kind} set homes {before}\n{kind} set homes {after}")  # no other tenant has this name
    all_are_refused()
    assert "created in tenant operators" in desk(f"{kind} set vault {before} --tenant operators").err
    all_are_refused()
    entry = (
        '[policies.vault]\nfile = "reading.json"'
        if kind == "policy"
        else '[groups.vault]\npolicies = ["readonly"]'
    )
    theirs = stored()[0]
    assert desk.apply(entry + '\ntenant = "operators"').lines and stored()[0] == theirs
    desk.script(f"{kind} set vault {after} --tenant team\n{kind} delete homes vault --tenant operators --yes")
    assert stored()[0] != theirs


def test_a_user_learns_nothing_about_the_policies_of_other_tenants(desk: Desk) -> None:
    desk.script("""
        tenant create team
        user create ann --no-password
        key create loki --user ann --secret-file secret
    """)
    lines = ("policy show vault", "policy set vault reading.json", "policy delete vault --yes", "key create --policy vault",
             "group set vault --policy readonly", "group delete vault --yes")  # fmt: skip

    def answers() -> list[tuple[int, str]]:
        results = [desk(f"{line} --access-key loki --secret-key-file secret") for line in lines]
        return [(ran.code, ran.err) for ran in results]

    before = answers()
    desk.script("policy set vault reading.json --tenant team\ngroup set vault --policy vault --tenant team")
    assert answers() == before and "there is no policy" in before[0][1]


def test_without_a_tenant_nothing_of_another_tenant_is_attached(desk: Desk) -> None:
    desk.script("""
        tenant create team
        policy set vault reading.json --tenant team
        group set vault --policy vault --tenant team
    """)
    for line in ("group set homes --policy vault", "user create ann --no-password --group vault",
                 "user create ann --no-password --policy vault"):  # fmt: skip
        ran = desk(line)
        assert ran.code and "tenant" in ran.err, ran
    assert "homes" not in desk("group list").out and "ann" not in desk("user list -o name").lines


def test_another_tenants_bucket_is_named(desk: Desk) -> None:
    desk.script("tenant create twins")
    desk.script("mb theirs\nbucket set theirs --tenant twins")
    for line in ("stat theirs/a", "cat theirs/a", "ls theirs", "share theirs", "rm theirs/a", "rm -f theirs/a",
                 "put home.json theirs/a", "cp theirs/a theirs/b", "du theirs", "find theirs"):  # fmt: skip
        ran = desk(line)
        assert ran.code and "belongs to tenant twins" in ran.err and "atoll mb" not in ran.err, ran
    assert "twins" in desk("stat theirs").out and "belongs to tenant twins" in desk("mb theirs").err
    desk.script("bucket set theirs --tenant operators\nrb theirs")


def test_a_key_follows_its_maker_through_apply(desk: Desk) -> None:
    desk.script("user create ann --no-password")
    entry = '[keys.maker]\nuser = "ann"\nsecret-file = "secret"\npolicies = ["%s"]'
    assert desk.apply(entry % "readwrite").code == 0
    made = desk("key create --access-key maker --secret-key-file secret -o json")
    child = json.loads(made.out)["access_key"]
    assert "what key maker may" in desk("key list --user ann").out
    assert desk("audit --user ann --kind key.create").lines[-1].endswith("maker")
    assert desk(f"key check {child} CreateBucket fresh").code == 0
    assert desk.apply(entry % "readonly").code == 0
    wait_until(lambda: desk(f"key check {child} CreateBucket fresh").code == 4, "it is narrowed")
    desk.script("key revoke maker")
    assert child not in desk("key list --user ann").out


def test_policies_and_groups_are_set_shown_completed_and_deleted(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    desk.script("tenant create team")
    wrong = desk(
        "policy set home - --tenant team", Path("home.json").read_text().replace("ListBucket", "Lst")
    )
    assert (
        wrong.code == exits.USAGE
        and "stdin: set policy home: line 14" in wrong.err
        and '"Action": "s3:Lst",' in wrong.err
    )
    desk.script("""
        policy set home home.json --tenant team
        policy show home --tenant team -o json > shown.json
        policy set copy shown.json --tenant team
        group set staff --policy home,readonly --tenant team
        user create ann --tenant team --no-password --group staff --policy copy
        key create --user ann --policy backup --policy-file reading.json
    """)
    assert desk("policy show copy --tenant team").out == Path("home.json").read_text()
    assert "did you mean home?" in desk("policy show hom --tenant team").err
    assert {"home", "copy", "backup"} <= set(desk("policy list --tenant team -o name").lines)
    for kind in ("policy", "group"):
        assert "--tenant NAME" in desk(f"{kind} list").err and not desk(f"{kind} list -o json").err
        assert f"`atoll {kind} list --tenant team`" in desk(f"user set ann --{kind} Readonly").err
    assert re.search("backup +.built in", desk("policy list --tenant team").out)
    assert desk("group list --tenant team").lines[1].split() == ["staff", "team", "home,", "readonly", "ann"]
    assert "copy, group staff" in desk("user list --tenant team").out
    listed = desk("key list --user ann").out
    assert "backup" in listed and "its own" in listed and "everything" not in listed
    for line in ("key create --user ann --policy ''", "user create ben --no-password --group ''"):
        assert desk(line).code == exits.USAGE
    assert desk("key create --user ann --policy-file ''").code == exits.USAGE

    monkeypatch.setattr(candidates, "DEADLINE_S", PATIENCE_S)
    for line, offered in {
        "user set ann --policy h": "home", "key create --user ann --policy h": "home",
        "user create ben --tenant team --group ": "staff", "key check k GetObjectRet": "GetObjectRetention",
    }.items():  # fmt: skip
        monkeypatch.setenv(completing.LINE, desk.marked(f"atoll {line}"))
        assert completing.Zsh(root.cli, {}, "atoll", COMPLETE).complete().split("\t")[1].strip() == offered

    for line in ("policy delete home", "group delete staff"):
        assert desk(f"{line} --tenant team --yes").code == exits.REFUSED
    assert "may do nothing" in desk("user set ann --policy '' --group ''").out
    assert re.search(r"policies:? +none$", desk("user set ann --unconfined").out, re.M)
    desk.script("group delete staff --tenant team --yes\npolicy delete home copy --tenant team --yes")
    assert desk("policy show home --tenant team").code == exits.NOT_FOUND


def store(
    *, key: str = '["readwrite"]', user: str = "[]", groups: str = "[]", a: str = "[]", b: str = "[]"
) -> str:
    return f"""
        keys.loki = {{ user = "ann", secret-file = "secret", policies = {key} }}
        users.ann = {{ tenant = "team", policies = {user}, groups = {groups}, confined = false }}
        groups.a = {{ tenant = "team", policies = {a} }}
        groups.b = {{ tenant = "team", policies = {b} }}
        policies.p = {{ tenant = "team", file = "reading.json" }}
        buckets.vault = {{ tenant = "team", shards = 1 }}
        tenants.team = {{}}
    """


def test_a_limit_moves_without_a_moment_in_which_none_holds(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: APPLY-1. After each request, no mixture of the records that peers may have cached leaves the key unlimited."""
    ann, team = desk.marked("ann team").split()
    cached: list[tuple[Any, Any]] = []

    def look() -> None:
        cached.append((desk.root.access_keys(user=ann)[0], desk.root.user(ann)))
        assert all(key.policies != ("readwrite",) for key, _ in cached) or all(
            user.policies or user.groups for _, user in cached
        )

    def pause(seconds: float) -> None:
        if seconds == changes.TTL_S:
            del cached[:-1]
        else:
            time.sleep(seconds)

    planned = desk.apply(store(key='["p"]'), "--dry-run")
    with pytest.raises(NotFound):
        desk.root.tenant(team)
    made = desk.apply(store(key='["p"]'))
    assert made.code == 0 and made.lines == planned.lines and "policy p: created, tenant team" in made.lines
    monkeypatch.setattr(changes, "time", SimpleNamespace(sleep=pause))
    monkeypatch.setattr("tools.apply.command._log", lambda *_: look())
    for text in (
        store(user='["p"]'), store(groups='["a"]', a='["p"]'), store(groups='["b"]', b='["p"]'),
        store(key='["backup"]'), store(user='["readonly", "p"]'), store(key='["readonly", "p"]'),
    ):  # fmt: skip
        cached.clear()
        look()
        planned = desk.apply(text, "--dry-run")
        assert planned.out and ("loses its last limit" in planned.err) == ('groups = ["' not in text)
        wanted = startup_spec(Path("store.toml"), "")
        assert wanted is not None
        apply_at_start(wanted, desk.root)
        assert desk.apply(text, "--dry-run").out == ""


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('users.ann = { tenant = "team", policies = ["nope"] }', "no policy 'nope' in tenant team"),
        ('users.ann = { tenant = "team", groups = ["nope"] }', "add [groups.nope]"),
        ('groups.g = { tenant = "team", policies = ["P"] }', "no policy 'P'"),
        ('users.ann = { policies = ["p"] }', '[policies.p] needs tenant = "ann"'),
        ('users.ann = {}\nkeys.loki = { user = "ann", secret-file = "secret", policies = ["p"] }', "[keys.loki]"),
        ('users.ann = {}\ngroups.g = { tenant = "ann", policies = [] }', "add [tenants.ann]"),
    ],
    ids=range(6),
)  # fmt: skip
def test_an_unknown_name_changes_nothing(desk: Desk, text: str, said: str) -> None:
    ran = desk.apply(
        f'tenants.team = {{}}\npolicies.p = {{ tenant = "team", file = "reading.json" }}\n{text}'
    )
    assert (ran.code, ran.out) == (exits.NOT_FOUND, "") and said in ran.err
    with pytest.raises(NotFound):
        desk.root.tenant(desk.marked("team"))


def test_a_file_that_takes_a_last_policy_away_allows_nothing_more(desk: Desk) -> None:
    text = """
        users.ann = { policies = ["readonly"] }
        keys.loki = { user = "ann", secret-file = "secret", policies = ["writeonly"] }
    """
    assert desk.apply(text).code == 0
    refused = desk.apply(text.replace('"writeonly"', ""))
    assert refused.code and "policy readwrite" in refused.err
    text = text.replace('"readonly"', "")
    assert desk.apply(text).lines == ["user ann: policies [readonly] -> none, confined false -> true"]
    assert desk.apply(text).out == "" and desk.root.user(desk.marked("ann")).confined


def test_a_deleted_users_name_is_given_out_only_after_a_confirmation(desk: Desk) -> None:
    create = "user create ann --tenant team --no-password"
    desk.script(f"tenant create team\n{create}\nuser delete ann --yes")
    asked = desk(create)
    assert asked.code == exits.REFUSED and "home folder" in asked.err
    assert "`atoll user create`" in desk.apply('users.ann = { tenant = "team" }').err
    assert desk("user show ann").code == exits.NOT_FOUND
    desk.script(f"{create} --yes")
    assert desk.apply('users.ann = { tenant = "team" }').code == 0


def test_the_text_of_a_policy_follows_the_file(desk: Desk) -> None:
    text = """
        tenants.team = {}
        policies.p = { tenant = "team", file = "reading.json" }
        users.ann = { tenant = "team", confined = true }
        keys.loki = { user = "ann", secret-file = "secret", policy-file = "reading.json" }
    """
    assert desk.apply(text).code == 0 and desk.root.user(desk.marked("ann")).confined
    assert desk.apply(text).out == ""
    Path("reading.json").write_text(READING.replace("Get", "Put"))
    assert desk.apply(text).lines == ["policy p: changed", "key loki: policy changed"]
    assert "PutObject" in desk("policy show p --tenant team").out and desk.apply(text).out == ""


@pytest.mark.parametrize(
    "entry",
    [
        'policies.p = { tenant = "team", file = "deny.json" }',
        'users.ann = {}\nkeys.loki = { user = "ann", secret-file = "secret", policy-file = "deny.json" }',
        """[buckets.vault.policy.Statement]
        Effect = "Deny"
        Principal = "*"
        Action = "s3:HeadBucket"
        Resource = 'arn:aws:s3:::vault'""",
    ],
    ids=["policy", "key", "bucket"],
)
def test_a_deny_without_effect_stops_no_start_and_is_not_stored_anew(desk: Desk, entry: str) -> None:
    """Goal: `serve --apply` starts with a file that an earlier version has applied."""
    Path("deny.json").write_text(READING.replace("Allow", "Deny").replace("GetObject", "HeadBucket"))
    ran = desk.apply(f"tenants.team = {{}}\n{entry}")
    assert ran.code and not ran.out and "has no effect" in ran.err
    assert startup_spec(Path("store.toml"), "") is not None


def test_a_provider_follows_the_file_and_keeps_what_it_leaves_out(desk: Desk) -> None:
    """Nothing contacts the provider."""
    head = f'[providers.other]\nissuer = "https://{desk.mark}.invalid"\n'
    text = f"""{head}
        client-id = "atoll"
        secret-file = "secret"
        label = "Company"
        rules = [{{ group = "staff", tenant = "team", policies = ["Home"] }}]
        [tenants.team]
        [policies.Home]
        tenant = "team"
        file = "home.json"
    """
    for wrong in (text.replace('["Home"]', '["nope"]'), text.replace('client-id = "atoll"', "")):
        ran = desk.apply(wrong)
        assert ran.code != 0 and ran.out == "" and "[providers.other]" in ran.err
    planned, made = desk.apply(text, "--dry-run"), desk.apply(text)
    assert made.code == 0 and made.lines == planned.lines and len(made.lines) == 3
    try:
        assert desk.apply(text).out == ""
        Path("secret").write_text("another secret")
        assert desk.apply(text).lines == ["provider other: secret changed"]
        assert desk.apply(f'{head}label = "Work"').lines == ["provider other: label changed"]
        assert desk.apply(text).lines == ["provider other: label changed"]
    finally:
        desk.root.delete_provider(desk.marked("other"))
