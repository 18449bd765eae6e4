"""The file of `atoll apply` is checked whole without a cluster, and a mistake is named with its place."""

import json
import pickle
from pathlib import Path

import click
import pytest

from atoll.client import Grant, Invalid
from peer.services.bucketsettings.table import SETTINGS
from tools.apply.command import Spec, startup_spec
from tools.apply.wishes import KINDS
from tools.cli.admin import keys, policies, providers, tenants, users
from tools.cli.data import bucket_settings, buckets
from tools.clikit.common_options import CLUSTER

SECRET = "very-secret-words"
KEY = '[keys.loki]\nuser = "ann"\nsecret-file = "secret"\n'
GOOD = f'[buckets.loki]\nquota = "200GB"\nexpire = "30d"\n[users.ann]\npassword-file = "secret"\n{KEY}write = "loki"\n'


@pytest.fixture
def file(tmp_path: Path) -> Path:
    for name, text in {
        "secret": f"{SECRET}\n",
        "short": "1234\n",
        "empty": "\n",
        "two": f"{SECRET}\nx",
    }.items():
        (tmp_path / name).write_text(text)
    return tmp_path / "store.toml"


def read(file: Path, text: str | bytes, names: str = "") -> Spec:
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    found = startup_spec(file, names)
    assert found is not None
    return found


MISTAKES = {
    "[bucket.loki]": "bucket is unknown; did you mean buckets?",
    '[[buckets]]\nname = "loki"': "write a heading [buckets.NAME]",
    '[buckets]\nloki = "1GB"': "[buckets.loki]: this is a value, not a table",
    '[buckets.loki]\nqouta = "1GB"': "[buckets.loki]: qouta is unknown; did you mean quota?",
    "[buckets.loki]\nencryption = { encrypted = true }": "did you mean encrypt?",
    "[buckets.www.example.org]\npublic = true": 'needs quotes, as in [buckets."www.example.org"]',
    "[buckets.my.site]": 'needs quotes, as in [buckets."my.site"]',
    "[buckets.my.logs]": 'needs quotes, as in [buckets."my.logs"]',
    "[users.ann.lee]": 'needs quotes, as in [users."ann.lee"]',
    '[buckets.loki]\ntenant = ""': "tenant is empty",
    "[buckets.Loki]": "only lower-case letters",
    "[buckets.loki]\nquota = 200GB": "line 2, column 12)",
    "[buckets.loki]\n[buckets.loki]": "twice",
    '[buckets.loki]\nquota = "lots"': "[buckets.loki]: quota: 'lots': give bytes",
    "[buckets.loki]\nquota = -1": "quota: '-1'",
    "[buckets.loki]\nquota = true": "not true",
    '[buckets.loki]\nquota = "99999999PB"': "quota: ",
    "[buckets.loki]\nquota-objects = 1\nquota_objects = 2": "given twice",
    "[buckets.loki]\nshards = 0": "shards: 0 is not in the range",
    '[buckets.loki]\nencrypt = "yes"': "encrypt: give true or false, without quotes",
    '[buckets.loki]\npublic = "false"': "public: give true or false without quotes",
    '[buckets.loki]\npublic = ""': "public: give true or false without quotes",
    "[buckets.loki]\nexpire = 30": 'expire: give whole days in quotes, as in "30d"',
    '[buckets.loki]\nexpire = "36h"': "expire: give whole days",
    '[buckets.loki]\nexpire = "1d"\nlifecycle = false': "expire and lifecycle exclude each other",
    '[buckets.loki]\nlock = { mode = "governance" }': "lock: ",
    '[buckets.loki]\nlock = { mode = "governance", day = 1 }': "lock: day is unknown; did you mean days?",
    "[buckets.loki]\nlock = true\nversioning = false": "keeps its versions",
    '[buckets.loki]\npolicy = "{"': "policy: this text is not JSON",
    '[buckets.loki]\npolicy.Statement = [{ Effect = "Allow", Principal.AWS = "ann", Action = "s3:Nothing",'
    ' Resource = "arn:aws:s3:::loki/*" }]':
        "policy: ",
    '[buckets.loki]\ncors.rules = [{ origins = ["*"], methods = ["FETCH"] }]':
        "cors: rule 1: a method is one of GET, PUT, HEAD, POST, DELETE, not 'FETCH'",
    '[buckets.loki]\nexpire = "200000d"': "expire: give at most 100000 days",
    '[buckets.loki]\nlock = { mode = "governance", days = 1.5 }': "lock: days: give",
    "[buckets.loki]\nquota_objects = true": "quota_objects: give",
    '[buckets.loki]\nnotify = [{ to = "a" }, { to = "b", suffix = 1 }]': "notify: rule 2: suffix: give a text",
    '[buckets.loki]\nnotify = { to = "A" }': "the rule for A (keys '*'): 'A' is not a valid target name; use",
    '[buckets.loki]\nnotifications.rules = [{ to = "a" }]': "rule 1 has the unknown field 'to'; it takes id, target",
    '[buckets.loki]\nlifecycle.rules = [{ expire.weeks = 1 }]': "rule 1: expire has no field 'weeks'; it takes days, date",
    "[buckets.loki]\ntagging = { team = 1 }": "tagging: the document: tags is missing",
    '[buckets.loki]\nnotify = [{ to = "a" }, { to = "b" }]': "match the same change",
    '[buckets.loki]\nnotify = { to = "a", events = "get" }': "give put, delete, expire",
    '[users.ann]\nrole = "admin"': "role: 'admin' is not one of",
    "[users.ann]\nphone = +431234567": "phone: give a text in quotes, not a number",
    '[users.ann]\nemail = "ann"': "no e-mail address",
    "[users.ann]\n[users.Ann]": "this is [users.ann] again",
    "[users.root]": "the root key's",
    f'[users.ann]\npassword = "{SECRET}"': "a password does not belong in this file",
    '[users.ann]\npassword-file = "short"': "password",
    "[tenants.operators]\nenabled = false": "cannot be disabled",
    f'[keys.loki]\nsecret_key = "{SECRET}"': "a secret does not belong in this file",
    f"[keys.loki]\nsecret = {SECRET}": "line 2",
    '[keys.loki]\nuser = "ann"': "needs a user, and secret-file or secret-env",
    KEY.replace('"secret"', '"missing"'): "missing cannot be read: No such file",
    KEY.replace('"secret"', '"empty"'): "is empty",
    KEY.replace('"secret"', '"short"'): "8 to 256 characters",
    KEY.replace('"secret"', '"two"'): "one line",
    KEY.replace('-file = "secret"', '-env = "NO_SUCH_SECRET"'): "the variable NO_SUCH_SECRET is empty or not set",
    KEY.replace('-file = "secret"', f'-env = "{SECRET}"'): "give its name",
    KEY + 'secret-env = "HOME"': "exclude each other",
    KEY.replace("loki", '"a:b"'): "cannot be an access key",
    KEY + "read = []": "read and write are empty",
    KEY + 'read = ["/x"]': "names no bucket",
    KEY + 'read = ["Loki"]': "cannot name a bucket",
    KEY + 'read-only = true\nwrite = "loki"': "excludes read and write",
    KEY + "unlock = true": "unlock needs write",
    KEY + 'for = "ever"': "for: ",
}  # fmt: skip


@pytest.mark.parametrize("text", MISTAKES, ids=lambda text: text[-40:])
def test_a_mistake_is_named_with_its_place_and_no_secret(file: Path, text: str) -> None:
    with pytest.raises(Invalid) as refused:
        read(file, text + "\n")
    message = str(refused.value)
    assert message.startswith(str(file)) and MISTAKES[text] in message and SECRET not in message


def test_the_mistakes_of_several_entries_are_told_at_once(file: Path) -> None:
    with pytest.raises(Invalid) as refused:
        read(file, "".join(f"[buckets.B{number}]\n" for number in range(12)))
    lines = str(refused.value).splitlines()
    assert len(lines) == 11 and "[buckets.B9]" in lines[9] and lines[10] == "and 2 more"


def test_a_file_and_a_secret_from_notepad_are_read_or_refused_with_the_remedy(file: Path) -> None:
    plain = read(file, GOOD)
    (file.parent / "secret").write_bytes(f"\ufeff{SECRET}\r\n".encode())
    assert read(file, "\ufeff" + GOOD.replace("\n", "\r\n")) == plain
    with pytest.raises(Invalid, match="save it as UTF-8"):
        read(file, GOOD.encode("utf-16"))
    (file.parent / "secret").write_bytes(SECRET.encode("utf-16"))
    with pytest.raises(Invalid, match=r"\[keys.loki\]: secret-file: .*secret is not UTF-8"):
        read(file, KEY)


def test_entries_come_in_the_order_of_their_needs_and_show_no_secret(file: Path) -> None:
    found = read(file, GOOD, " loki, more,,more ")
    assert [one.heading for one in found.entries] == [
        "[users.ann]",
        "[buckets.loki]",
        "[buckets.more]",
        "[keys.loki]",
    ]
    assert found.entries[1].values["max_bytes"] == 200 * 10**9
    assert (
        found.entries[3].values["grants"] == [Grant("loki", write=True)] and found.entries[3].secret == SECRET
    )
    assert SECRET not in repr(found) and pickle.loads(pickle.dumps(found)) == found
    assert startup_spec(None, " , ") is None
    with pytest.raises(Invalid, match="ATOLL_BUCKETS: 'B' cannot name a bucket"):
        startup_spec(None, "loki,B")


def test_a_digest_covers_the_secret_of_a_key_but_no_password_and_no_spelling(file: Path) -> None:
    before = read(file, GOOD)
    assert (
        read(file, "# a comment\n" + GOOD.replace('"200GB"', "2e11").replace("-file", "_file")).digest
        == before.digest
    )
    (file.parent / "secret").write_text("another secret")
    after = read(file, GOOD)
    assert [place for place, digest in after.digests.items() if digest != before.digests[place]] == [
        "[keys.loki]"
    ]
    assert after.digest != before.digest


def test_digests_are_those_that_clusters_have_noted(file: Path) -> None:
    """Goal: an upgrade makes no entry due again, which would undo what was changed by hand."""
    assert read(file, GOOD).digest == "6432227f1aae5f41baed57e40bf8982539ace4d0046fe49c9f96d5c820631c0a"


def test_a_setting_may_be_short_a_table_a_json_text_or_in_the_form_of_aws(file: Path) -> None:
    aws = {"Rules": [{"ID": "expire", "Status": "Enabled", "Expiration": {"Days": 30}}]}
    lines = (
        'expire = "30 days"',
        'lifecycle.rules = [{ id = "expire", expire.days = 30 }]',
        f"lifecycle = '{json.dumps(aws)}'",
    )
    assert len({read(file, f"[buckets.loki]\n{line}").digest for line in lines}) == 1


def test_the_file_has_every_option_that_sets_something_and_every_setting_with_a_route() -> None:
    acts = {
        "reset-factors",
        "end-sessions",
        "no-password",
        "open",
        "key",
        "yes",
        "no-input",
        "output",
        "config",
    }
    flag_of = {"enabled": "enable", "policies": "policy", "groups": "group", "ca-file": "provider-ca-file"}
    flag_of |= {f"{flag}s": flag for flag in ("rule", "audience", "scope")}
    commands = {
        "tenants": (tenants.create, tenants.set_), "users": (users.create, users.set_),
        "buckets": (buckets.mb, bucket_settings.set_), "keys": (keys.create,),
        "policies": (policies.set_policy,), "groups": (policies.set_group,), "providers": (providers.set_provider,),
    }  # fmt: skip
    for kind, (options, others, _) in KINDS.items():
        params = [
            one for command in commands[kind] for one in command.params if isinstance(one, click.Option)
        ]
        flags = {max(one.opts, key=len) for one in params} - set(CLUSTER)
        known = {flag_of.get(key, key) for key in (*options, *others)}
        assert {flag[2:] for flag in flags} - acts <= known
    assert {one.name for one in SETTINGS if one.type} - {"encryption", "compression"} <= set(
        KINDS["buckets"].others
    )
