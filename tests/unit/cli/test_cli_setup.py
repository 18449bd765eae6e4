"""The kit's text, and what setup decides. tests/cluster/deploy/test_setup_stories.py carries plans out."""

import json
import textwrap
import tomllib
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from atoll.errors import AtollError
from peer.runtime.machine.mounts import location_of
from tests import ROOT
from tools.clikit.recovery_kit import (
    CLUSTER,
    INVITATION,
    KEYS,
    KIT,
    MASTER,
    Kit,
    KitTarget,
    is_kit,
    parse,
    read,
)
from tools.clikit.setup_state import PendingWork, SetupState, Task
from tools.setup import facts, options, rules, steps, system
from tools.setup.facts import ClusterFacts, PlaceStatus, observe
from tools.setup.host import Host, observe_host
from tools.setup.kit_rules import KitAdvice, choose_advice, earlier_keys
from tools.setup.plan import Answers, SetupPlan
from tools.setup.plan_answers import apply_answers
from tools.setup.plan_backups import apply_backup_option
from tools.setup.plan_kit import decide_kit
from tools.setup.run import SetupRun

TEXT = (ROOT / "tests/data/kit-1.txt").read_text()
NEWER = "ee" * 32


def old():
    return parse(TEXT, "kit")


def test_a_kit_of_format_1_opens_its_backup():
    (target,) = old().backups.values()
    assert (target.machine, target.place) == ("nas-1", "/mnt/usb/atoll") and old().private_key_for(
        target
    ) in TEXT


@given(st.dictionaries(st.text(), st.text(), min_size=1), st.text())
def test_any_text_survives_in_a_kit(texts, text):
    kit = Kit(
        KIT, machines=texts, secrets={"smtp-password": text}, backups={"a": KitTarget(text, None, texts)}
    )
    assert kit.text().isascii() and parse(kit.text(), "kit") == kit


@pytest.mark.parametrize(("plain", "pasted"), [(" ", "\u00a0"), ('"', "\u201d"), ("\n", " \n\n  ")])
def test_a_kit_survives_a_notes_app(plain, pasted):
    assert parse(TEXT.replace(plain, pasted), "kit") == old()


def wrapped(text, width=72, **how):
    return "".join(f"{part}\n" for line in text.splitlines() for part in textwrap.wrap(line, width, **how))


def folded(text, width=72):
    return "".join(
        f"{line[at : at + width]}\n" for line in text.splitlines() for at in range(0, len(line), width)
    )


MANGLERS = [
    wrapped,
    folded,
    lambda text: wrapped(text, 40, break_long_words=False),
    lambda text: text.replace("\n", " "),
    lambda text: text.replace("\n", "\r\n"),
    lambda text: textwrap.indent(text, "> "),
    lambda text: f'ann@nas:~$ cat "atoll-kit"\n{text}ann@nas:~$\n-- \nAnn, who says "hi" = [x]\n',
]


@given(st.lists(st.sampled_from(MANGLERS), min_size=1, max_size=4), st.booleans())
def test_a_kit_survives_mail(manglers, is_drill):
    kit = old()
    kit.drill, kit.options["trial"] = is_drill, True
    kit.backups["b.2"] = KitTarget(
        "https://s3.test/a-b", None, {"secret_key": "a/b+c" * 9}, ["x", "y"], 1000, True
    )
    text = kit.text()
    for mangle in manglers:
        text = mangle(text)
    assert is_kit(text) and parse(text, "kit") == kit


def test_a_kit_without_any_line_break_is_read_but_two_kits_are_not():
    assert parse(TEXT.replace("\n", ""), "kit") == old() == parse(TEXT + textwrap.indent(TEXT, "> "), "kit")
    other = old()
    other.secrets[MASTER] = NEWER
    with pytest.raises(AtollError, match="one whole kit"):
        parse(TEXT + other.text(), "kit")
    with pytest.raises(AtollError, match="wrong letter"):
        parse(wrapped(TEXT.replace("5452b7", "5452b8")), "kit")


@pytest.mark.parametrize("name", ["my disk", "mydisk"])
def test_a_line_break_in_a_folder_is_read_as_the_folder_that_exists(tmp_path, capsys, name):
    (tmp_path / name).mkdir()
    (file := tmp_path / "kit").write_text(TEXT.replace("/mnt/usb/atoll", f"{tmp_path}/my\ndisk"))
    assert read(str(file)).backups["main"].place == str(tmp_path / name)
    assert "line break" in capsys.readouterr().err


def test_a_drill_is_marked_in_a_comment_only():
    kit = old()
    kit.drill = True
    assert tomllib.loads(kit.text()) == tomllib.loads(TEXT) and "drill" in kit.text().splitlines()[0]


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
    edited = options.edit_toml(text, {"data": ["/b"], "tls": None, "public-url": "y"})
    assert tomllib.loads(edited) == {"serve": {"data": ["/b"], "public_url": "y", "drain": "1s"}}
    assert edited.startswith("# mine\n[serve] # too\n")


@pytest.mark.parametrize(
    ("before", "changes", "after"),
    [
        ("port = 1 # mine", {"port": 2}, "port = 2 # mine"),
        ("port = 7_400 # mine", {"port": 7400}, "port = 7_400 # mine"),
        ('  public_url="x"  # mine', {"public-url": "y"}, '  public_url="y"  # mine'),
        ("rows = '/a' # mine", {"rows": "/ann's"}, 'rows = "/ann\'s" # mine'),
        ("secure = true # mine", {"insecure": True}, "secure = false # mine"),
        ('data = "/a" # mine', {"data": ["/a", "/b"]}, 'data = ["/a", "/b"] # mine'),
        ('data = ["/a", "/b"] # mine', {"data": ["/b", "/a"]}, 'data = ["/b", "/a"] # mine'),
        (
            'data = [\n  "/a", # left\n  "/b", # old\n  "/c", # right\n]',
            {"data": ["/a", "/c", "/d"]},
            'data = [\n  "/a", # left\n  "/c", # right\n  "/d",\n]',
        ),
    ],
)
def test_a_value_changes_in_place(before, changes, after):
    file = '[serve]\n# above\n{}\n# below\ndrain = "1s"\n'
    assert options.edit_toml(file.format(before), changes) == file.format(after)


@pytest.mark.parametrize(
    "text", ["", 'serve = {tls = "auto"}', 'serve.tls = "auto"', '[serve]\n"tls" = "auto"', "# only this"]
)
def test_an_edit_works_in_each_layout_of_toml(text):
    changes = {"tls": "off", "data": ["/ü\\"], "port": 7400, "insecure": True}
    assert tomllib.loads(options.edit_toml(text, changes)) == {"serve": changes}


class Machine:
    def __init__(self, home):
        self.disk, self.etc = home / "disk", home / "etc"
        self.disk.mkdir()
        self.etc.mkdir()

    def plan(self, kit=None, existing=(), **answers):
        state = system.read_state()
        plan = SetupPlan(
            observe(observe_host([self.disk]), state, kit, answers.get("kit"), answers.get("advertise")),
            state,
        )
        apply_answers(plan, Answers({}, **answers))
        if existing:
            plan.apply_cluster(
                ClusterFacts({name: plan.kit.backups[name] for name in existing}, {}, None, {})
            )
        apply_backup_option(plan)
        decide_kit(plan)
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
        system.save_state(plan.state)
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
    monkeypatch.setattr("tools.setup.facts.source_towards", lambda _: "")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SUDO_USER", raising=False)
    return Machine(tmp_path)


def test_a_repeated_run_keeps_its_keys_and_a_backup_that_exists(machine):
    first = machine.begin(machine.plan(backup="/mnt/a"))
    again = machine.plan(backup="/mnt/a")
    assert again.kit.checksum == first.kit.checksum and not again.writes_kit and not again.changes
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
    assert (plan.task, plan.changes["drain"], plan.secret_files[MASTER]) == (
        Task.REINSTALL,
        "2.0s",
        kit.secrets[MASTER],
    )
    (machine.etc / "master").write_text(both := f"{NEWER}\n{kit.secrets[MASTER]}")
    assert machine.plan(kit).secret_files[MASTER] == both
    (machine.etc / "master").write_text(f"{NEWER}\nmistyped")
    with pytest.raises(AtollError, match="malformed"):
        machine.plan(kit)
    kit.secrets[CLUSTER] = NEWER
    with pytest.raises(AtollError, match="another cluster"):
        machine.plan(kit)


def test_an_old_kit_neither_opens_registration_again_nor_keeps_the_disks_from_starting(machine):
    machine.hold(kit := old())
    kit.options |= {"registration": "open", "replicas": "2"}
    plan = machine.plan(kit)
    assert plan.task is Task.REINSTALL and plan.changes.keys().isdisjoint({"registration", "replicas"})


def test_an_invitation_passes_on_that_registration_was_removed(machine):
    first = machine.begin(machine.plan())
    first.state.work = PendingWork()
    system.save_state(first.state)
    toml = machine.etc / "atoll.toml"
    toml.write_text(f'{toml.read_text()}\nregistration = "open"\n')
    plan = machine.plan(structs.replace(first.kit, atoll=INVITATION))
    assert plan.task is Task.UPDATE and plan.changes == {"registration": None}


def test_an_address_is_written_even_if_the_disks_have_guessed_it(machine, monkeypatch):
    monkeypatch.setattr(facts, "is_own", bool)
    machine.begin(machine.plan())
    machine.hold(machine.plan().kit, host="0.0.0.0", advertise="10.8.0.1")
    assert machine.plan(advertise="10.8.0.1").changes == {"advertise": "10.8.0.1"}
    with pytest.raises(AtollError, match="does not listen at fd00::1"):
        machine.plan(advertise="fd00::1")


def test_a_reinstalled_system_waits_for_its_vpn(machine, monkeypatch):
    monkeypatch.setattr(facts, "is_own", lambda _: False)
    machine.hold(kit := old(), host="0.0.0.0", advertise="192.0.2.7", own_vpn="wg0")
    with pytest.raises(AtollError, match=r"over a VPN, at 192\.0\.2\.7"):
        machine.plan(kit)


def test_a_mistyped_id_or_option_does_not_stop_a_reinstallation(machine):
    kit = old()
    machine.hold(kit)
    host = replace(observe_host([machine.disk]), cluster=kit.cluster)
    for typed in ("d" + kit.cluster[1:], kit.cluster[1:], "illegible"):
        assert rules.belongs_to(host, structs.replace(kit, cluster=typed))
    kit.options["tsl"] = "auto"
    assert "tsl" not in machine.plan(kit).changes
    kit.secrets["root-key"] = "an:other"
    assert rules.belongs_to(host, structs.replace(kit, cluster=kit.cluster[1:]))
    assert not rules.belongs_to(host, structs.replace(kit, cluster="0123456789abcdef" * 2))


def test_a_kit_is_given_up_only_for_a_tried_one_that_opens_as_much():
    """SETUP-6"""
    host, new = Host("nas", {}), old()
    new.secrets[MASTER] = NEWER
    assert choose_advice(old(), new, host, False) is KitAdvice.KEEP
    new.earlier_keys = earlier_keys(new, old())
    assert choose_advice(old(), new, host, False) is KitAdvice.REPLACED
    assert choose_advice(old(), new, host, True) is KitAdvice.OF_REAL_CLUSTER
    assert choose_advice(old(), None, host, False) is choose_advice(None, new, host, False) is KitAdvice.KEEP
    assert choose_advice(old(), structs.replace(new, backups={}), host, False) is KitAdvice.NAMES_OTHER_BACKUP


@pytest.mark.parametrize(
    ("mount", "listed", "found"),
    [
        ("/mnt/usb", "/mnt/usb", PlaceStatus.NO_BACKUP),
        ("/mnt", "/mnt/usb", PlaceStatus.NOT_MOUNTED),
        ("/", "", PlaceStatus.NOT_MOUNTED),
    ],
)
def test_an_empty_mount_point_is_no_empty_disk(tmp_path, monkeypatch, mount, listed, found):
    place = location_of(tmp_path)._replace(mount=Path(mount), listed_mount=listed)
    monkeypatch.setattr(facts, "location_of", lambda _: place)
    monkeypatch.setattr(facts, "shares_disk", lambda *_: mount == "/")
    for folder in (tmp_path, tmp_path / "atoll"):
        assert facts.observe_place(KitTarget(f"nas:{folder}"), is_trial=False) is found


def test_a_kit_without_the_newest_master_key_displaces_none_and_is_refused(machine):
    machine.hold(kit := old())
    (machine.etc / "master").write_text(NEWER)
    plan = machine.plan(kit)
    assert plan.secret_files[MASTER].split() == [kit.secrets[MASTER], NEWER]
    plan.apply_cluster(ClusterFacts({}, {}, "the fingerprint of a third key", {}))
    with pytest.raises(AtollError, match="newer master key"):
        decide_kit(plan)


def test_the_disks_of_another_cluster_are_refused_even_if_their_keys_are_unreadable():
    host = Host("nas", {Path("/d"): None}, member_dir=Path("/d"), cluster="0" * 32)
    assert rules.choose_task(host, SetupState(), old()) is rules.Refusal.DISK_OF_OTHER_CLUSTER


def test_no_kit_is_written_without_the_private_key_of_a_backup(machine):
    machine.hold(kit := old())
    (machine.etc / "master").write_text(kit.secrets[MASTER])
    plan = machine.plan()
    plan.apply_cluster(ClusterFacts(kit.backups, {}, None, {}))
    plan.state.work.backup, plan.answers.kit = "main", machine.etc / "kit"
    with pytest.raises(AtollError, match="needs the private key"):
        decide_kit(plan)


def test_a_backup_that_begins_anew_keeps_its_settings_through_an_interruption(machine):
    machine.hold(kit := old())
    plan, emptied = machine.plan(kit), structs.replace(kit.backups["main"], buckets=["photos"])
    plan.work.backup, plan.work.emptied = "main", emptied
    plan.apply_cluster(ClusterFacts({}, {}, None, {}))
    assert plan.kit.backups == {"main": emptied}


def test_a_repeated_run_does_not_confirm_a_backup_again(machine):
    """That would end a hold."""
    host = MagicMock()
    client = host.client().__enter__()
    client.backups.return_value = [SimpleNamespace(name="main", raw={})]
    steps.add_backup(machine.plan(old(), drill=False), host, "main", takes_over=True)
    client.set_backup.assert_not_called()


def test_a_restart_waits_until_the_others_can_spare_the_machine(machine, monkeypatch):
    monkeypatch.setattr(SetupRun, "_restarts_service", True)
    monkeypatch.setattr(SetupRun, "_waits_for_others", True)
    monkeypatch.setattr(Host, "peer", None)
    monkeypatch.setattr(steps, "may_stop", lambda _: False)
    monkeypatch.setattr(steps, "wait_while", lambda obstacle: obstacle())
    with pytest.raises(AtollError, match="cannot spare"):
        SetupRun(machine.plan()).run_live_checks()


def test_a_machine_that_has_served_only_joins(machine):
    system.STATE.mkdir()
    (system.STATE / "disks.json").touch()
    for kit in (None, old()):
        with pytest.raises(AtollError, match="none of its disks"):
            machine.plan(kit)
    plan = machine.plan(Kit(INVITATION, machines={"other": "192.0.2.1:7402"}, secrets={CLUSTER: NEWER}))
    assert (
        plan.changes["join"] == ["192.0.2.1:7402"]
        and plan.secret_files == {CLUSTER: NEWER}
        and not plan.writes_kit
    )


def test_after_a_reinstallation_links_have_the_new_address(machine, monkeypatch):
    monkeypatch.setattr("tools.setup.host.is_own", lambda _: False)
    monkeypatch.setattr("tools.setup.host.lan_addresses", lambda ipv6: ["192.0.2.8"])
    for own, shown in (("192.0.2.7", "192.0.2.8"), ("", "192.0.2.7")):  # the second is that of a NAT
        machine.hold(old(), host="0.0.0.0", advertise="192.0.2.7", own_address=own)
        host = observe_host([machine.disk])
        assert host.url_for_users("https://192.0.2.7:7401/#x") == f"https://{shown}:7401/#x"
        assert host.has_lost_address("192.0.2.7") == bool(own) and not host.has_lost_address("")


@pytest.mark.parametrize(
    "entries", ['\n  "/a"\n  # "/old"\n', '"/a" # c\n', '\n  "/0" # one\n  , "/a" # two\n']
)
def test_a_list_is_edited_wherever_its_comments_and_commas_are(entries: str) -> None:
    edited = options.edit_toml(f"[serve]\ndata = [{entries}]\n", {"data": ["/0", "/a", "/b"]})
    assert tomllib.loads(edited) == {"serve": {"data": ["/0", "/a", "/b"]}}
