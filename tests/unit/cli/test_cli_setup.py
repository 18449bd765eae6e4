"""The kit's text, and what setup decides. tests/cluster/containers/test_setup.py carries plans out."""

from __future__ import annotations

import json
import tomllib
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.errors import AtollError
from tests import ROOT
from tools.cli.setup import options, steps, system
from tools.cli.setup.facts import Cluster, observe
from tools.cli.setup.host import observe_host
from tools.cli.setup.kit import CLUSTER, INVITATION, KEYS, KIT, MASTER, Kit, Target, parse
from tools.cli.setup.plan import Answers, Plan
from tools.cli.setup.state import State, Task

TEXT = (ROOT / "tests/data/kit-1.txt").read_text()
NEWER = "ee" * 32


def old():
    return parse(TEXT, "kit")


def test_a_kit_of_format_1_opens_its_backup():
    (target,) = old().backups.values()
    assert (target.machine, target.place) == ("nas-1", "/mnt/usb/atoll") and old().identity(target) in TEXT


@given(st.dictionaries(st.text(), st.text(), min_size=1), st.text())
def test_any_text_survives_in_a_kit(texts, text):
    kit = Kit(KIT, machines=texts, secrets={"smtp-password": text}, backups={"a": Target(text, None, texts)})
    assert kit.text().isascii() and parse(kit.text(), "kit") == kit


@pytest.mark.parametrize(("plain", "pasted"), [(" ", "\u00a0"), ('"', "\u201d"), ("\n", " \n\n  ")])
def test_a_kit_survives_a_notes_app(plain, pasted):
    assert parse(TEXT.replace(plain, pasted), "kit") == old()


def test_a_cut_or_mistyped_kit_is_refused_without_showing_a_key():
    keys = [*(old().secrets[name] for name in KEYS), *old().backup_keys]
    for text in [TEXT[:end] for end in range(len(TEXT) - 1)] + [TEXT.replace(key, key[:-1]) for key in keys]:
        with pytest.raises(AtollError) as refusal:
            parse(text, "kit")
        assert not any(key[20:30] in str(refusal.value) for key in keys)


def test_an_edit_keeps_the_other_lines():
    text = (
        '# mine\n[serve] # too\ndata = [\n "/a]", # first\n]\ntls = "auto"\npublic_url = "x"\ndrain = "1s"\n'
    )
    edited = options.edited(text, {"data": ["/b"], "tls": None, "public-url": "y"})
    assert tomllib.loads(edited) == {"serve": {"data": ["/b"], "public-url": "y", "drain": "1s"}}
    assert edited.startswith("# mine\n[serve] # too\n")
    with pytest.raises(AtollError, match="cannot be edited"):
        options.edited('serve = {tls = "auto"}', {"tls": "off"})


class Machine:
    def __init__(self, home):
        self.disk, self.etc = home / "disk", home / "etc"
        self.disk.mkdir()
        self.etc.mkdir()

    def plan(self, kit=None, existing=(), **answers):
        state = State.read()
        plan = Plan(observe(observe_host([self.disk]), state, kit, answers.get("kit")), state)
        plan.decide(Answers({}, **answers))
        if existing:
            plan.take_cluster(Cluster({name: plan.kit.backups[name] for name in existing}, {}, None))
        plan.take_place()
        plan.decide_kit()
        return plan

    def begin(self, plan):
        """As if setup were killed once the service runs."""
        if plan.writes_kit:
            Path(plan.work.kit).write_text(plan.kit.text())
            plan.state.kits.append(plan.work.kit)
        for path, text in steps.changed_files(plan).items():
            (self.etc / path.name).write_text(text)
        self.hold(plan.kit)
        plan.work.has_root_key = True
        plan.state.save()
        return plan

    def hold(self, kit, **remembered):
        remembered |= {"id": "0" * 16, "encryption_key_file": str(self.etc / "master")}
        (self.disk / "peer.json").write_text(json.dumps(remembered))
        (self.disk / "cluster.key").write_text(kit.secrets[CLUSTER])
        access, secret = kit.secrets["root-key"].split(":")
        (self.disk / "root.json").write_text(json.dumps({"access_key": access, "secret_key": secret}))


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setattr(system, "ETC", tmp_path / "etc")
    monkeypatch.setattr(system, "STATE", tmp_path / "state")
    monkeypatch.setattr(system, "has_systemd", bool)
    monkeypatch.setattr("tools.cli.setup.facts.source_towards", lambda _: "")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SUDO_USER", raising=False)
    return Machine(tmp_path)


def test_a_repeated_run_keeps_its_keys_and_a_backup_that_exists(machine):
    first = machine.begin(machine.plan(backup="/mnt/a"))
    again = machine.plan(backup="/mnt/a")
    assert again.kit.check == first.kit.check and not again.writes_kit and not again.changes
    for existing, places in (((), ["/mnt/b"]), (["main"], ["/mnt/a", "/mnt/b"])):
        other = machine.plan(None, existing, backup="/mnt/b")
        assert [target.place for target in other.kit.backups.values()] == places
        assert other.work.kit == f"{first.work.kit}-2" and other.kit.secrets == first.kit.secrets


def test_a_restore_has_new_keys_and_is_a_drill_unless_told(machine):
    kit = old()
    kit.options |= {"apply": __file__, "smtp": "log", "code-hook": "sms", "public-url": "https://old.test"}
    drill, real = machine.plan(kit), machine.plan(kit, drill=False)
    assert real.changes.keys() - drill.changes.keys() == {"alert", "smtp", "code-hook"}
    assert real.changes.keys().isdisjoint({"apply", "join", "public-url"})
    assert all(real.kit.secrets[name] not in TEXT and kit.secrets[name] in real.kit.text() for name in KEYS)
    assert kit.backup_keys[0] not in str(steps.changed_files(real))


@pytest.mark.parametrize(
    "answer", [{"drill": True}, {"at": datetime(2026, 1, 1, tzinfo=UTC)}, {"encrypt": False}]
)
def test_an_answer_that_comes_too_late_is_refused(machine, answer):
    machine.begin(machine.plan(old(), drill=False))
    assert machine.plan(old()).task is Task.RESTORE
    with pytest.raises(AtollError):
        machine.plan(old(), **answer)


def test_a_reinstalled_system_goes_by_its_disks_and_never_loses_a_master_key(machine):
    kit = old()
    kit.options["drain"] = "1s"
    machine.hold(kit, drain_s=2.0)
    with pytest.raises(AtollError, match="master key is missing"):
        machine.plan()
    plan = machine.plan(kit)
    assert (plan.task, plan.changes["drain"], plan.files[MASTER]) == (
        Task.REVIVE,
        "2.0s",
        kit.secrets[MASTER],
    )
    (machine.etc / "master").write_text(both := f"{NEWER}\n{kit.secrets[MASTER]}")
    assert machine.plan(kit).files[MASTER] == both
    (machine.etc / "master").write_text(f"{NEWER}\nmistyped")
    with pytest.raises(AtollError, match="malformed"):
        machine.plan(kit)
    kit.secrets[CLUSTER] = NEWER
    with pytest.raises(AtollError, match="another cluster"):
        machine.plan(kit)


def test_a_machine_that_has_served_only_joins(machine):
    system.STATE.mkdir()
    (system.STATE / "disks.json").touch()
    for kit in (None, old()):
        with pytest.raises(AtollError, match="none of its disks"):
            machine.plan(kit)
    plan = machine.plan(Kit(INVITATION, machines={"other": "192.0.2.1:7402"}, secrets={CLUSTER: NEWER}))
    assert (
        plan.changes["join"] == ["192.0.2.1:7402"] and plan.files == {CLUSTER: NEWER} and not plan.writes_kit
    )
