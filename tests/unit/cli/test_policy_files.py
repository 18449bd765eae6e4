"""Policy files as people save them, and policies in the file of `atoll apply`."""

import json
from pathlib import Path
from urllib.parse import quote

import pytest

from atoll.client import Invalid
from peer.identity.access.identity import check_policy
from tools.apply.wishes import read_spec
from tools.cli.admin.policy_files import read_policy

GOOD = {"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/grün/*"}]}
TEXT = json.dumps(GOOD, indent=2, ensure_ascii=False)
WRAPPED = {
    "plain": GOOD,
    "mc": {"PolicyName": "p", "Policy": GOOD, "CreateDate": "2026-01-01T00:00:00Z"},
    "mc --json": {"status": "success", "policy": "p", "policyInfo": {"PolicyName": "p", "Policy": GOOD}},
    "aws": {"PolicyVersion": {"Document": GOOD, "VersionId": "v1", "IsDefaultVersion": True}},
    "aws inline": {"UserName": "ann", "PolicyName": "p", "PolicyDocument": GOOD},
    "aws encoded": {"PolicyVersion": {"Document": quote(TEXT)}},
    "atoll": {"name": "p", "policy": TEXT},
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("form", WRAPPED)
def test_a_policy_is_found_in_each_form_and_encoding(tmp_path: Path, form: str, encoding: str) -> None:
    text = json.dumps(WRAPPED[form], indent=4, ensure_ascii=False)
    (tmp_path / "p").write_text(text, encoding, newline="\r\n")
    found = read_policy(str(tmp_path / "p")).text
    assert json.loads(found) == GOOD and "\r" not in found


@pytest.mark.parametrize("form", ["plain", "mc", "mc --json", "aws"])
def test_a_mistake_is_shown_with_its_line_in_the_file(tmp_path: Path, form: str) -> None:
    text = json.dumps(WRAPPED[form], indent=4).replace("GetObject", "GetObjekt")
    (tmp_path / "p").write_text(text)
    document = read_policy(str(tmp_path / "p"))
    with pytest.raises(Invalid) as refused, document.located():
        check_policy(document.text)
    line = text.count("\n", 0, text.index("GetObjekt")) + 1
    assert f"/p: line {line}, statement 1" in str(refused.value)
    assert str(refused.value).endswith('\n    "Action": "s3:GetObjekt",')


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"", "is empty"),
        (b"[]", "holds no policy"),
        (b"[" * 100_000, "nested too deeply"),
        (b" " * (2 << 20), "too large"),
        (TEXT.encode("latin-1"), "line 6: this is not UTF-8"),
        (TEXT.encode("utf-16"), "save it as UTF-8"),
        (TEXT.replace('*"', '*",').encode(), "trailing comma"),
        (TEXT.replace("[", "[\n// mine").encode(), "is not JSON: line 3, column 1 (Expecting value)"),
        (b"very-secret-words", "line 1, column 1"),
    ],
    ids=range(9),
)  # fmt: skip
def test_what_is_no_policy_is_refused_with_the_cause(tmp_path: Path, content: bytes, said: str) -> None:
    (tmp_path / "p").write_bytes(content)
    with pytest.raises(Invalid) as refused:
        read_policy(str(tmp_path / "p"))
    assert said in str(refused.value) and "very-secret" not in str(refused.value)


KEY = '[keys.loki]\nuser = "ann"\nsecret-file = "secret"\n'
MISTAKES = {
    "[policy.home]": "did you mean policies?",
    "[policies.home]": "needs file =",
    '[policies.home]\nfile = "none.json"': "cannot be read",
    '[policies.home]\nfile = "bad.json"': "bad.json: line 5, statement 1, Action",
    '[policies.home]\nfile = "bad.json"\ntext = "{}"': "exclude each other",
    '[policies.home]\ntext.Statement = [{ Effect = "Alow" }]': "must be Allow or Deny",
    '[policies.ReadOnly]\nfile = "bad.json"': "built in",
    "[providers.id]": "needs its issuer",
    '[providers.id]\nsecret = "very-secret-words"': "does not belong in this file",
    '[providers.id]\nrules = [{ group = "a", policy = "b" }]': "did you mean policies?",
    '[providers.id]\nrules = [{ group = "", subject = "*" }]': "group is empty",
    "[groups.staff]": "a group needs policies",
    '[users.ann]\npolicy = "home"': "did you mean policies?",
    '[users.ann]\npolicies = [""]': "an empty name",
    f'{KEY}policy = "readonly"': 'names go into policies = ["NAME"]',
}


@pytest.mark.parametrize("text", MISTAKES)
def test_a_mistake_in_the_file_of_apply_is_named(tmp_path: Path, text: str) -> None:
    (tmp_path / "secret").write_text("very-secret-words")
    (tmp_path / "bad.json").write_text(TEXT.replace("GetObject", "GetObjekt"))
    (tmp_path / "store.toml").write_text(text)
    with pytest.raises(Invalid) as refused:
        read_spec(tmp_path / "store.toml")
    assert MISTAKES[text] in str(refused.value)


def test_a_file_without_policies_keeps_its_digest(tmp_path: Path) -> None:
    """Goal: after an upgrade, `serve --apply` does not take the entries of an old file for changed ones."""
    (tmp_path / "secret").write_text("very-secret-words")
    (tmp_path / "store.toml").write_text(
        f'[tenants.team]\n[users.ann]\npassword-file = "secret"\n[buckets.loki]\npublic = true\n{KEY}write = "loki"'
    )
    found = read_spec(tmp_path / "store.toml")
    assert found.digest == "eac4c2b7c0fc14f44d2dd6b62b0d14023118445475d66868a60b820c53f6a74f"
    assert not found.needs_policies
