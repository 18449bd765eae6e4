"""How backups are judged from the peers' reports."""

import re
from typing import Any, get_args

import pytest

from peer.health.alerts.faults import current_faults
from peer.health.status.backups import BackupHealth, evaluate_backups
from peer.health.status.faults.backups import CAUSES
from peer.health.status.faults.codes import REMEDIES
from peer.objects.encryption.masters import missing_master
from peer.services.backup.instance import cause_of
from peer.services.backup.target.store import Cause
from tests.support.status.backups import NOW, S, report
from tests.support.status.machines import Machines
from tools.cli.cluster import checkup, text

CHECKED = {"ended_us": NOW - 7200 * S, "found": 0, "mended": 0}
FAILS = {"problem": "cannot write photos/secret.jpg", "cause": "full"}
GAP = {"why": "gap", "began_us": NOW - 950 * S, "advanced_us": NOW - S, "part": 0.42, "left_s": 1200.0}
IN_GAP = {"complete_us": NOW - 960 * S, "comparing": GAP}


@pytest.mark.parametrize(
    ("changed", "state", "warned"),
    [
        ({}, "complete", []),
        ({"checked": CHECKED}, "complete", []),
        ({"left_out": ["the bucket secret"]}, "partial", []),
        ({"complete_us": 0}, "copying", []),
        ({"complete_us": 0, "created_us": NOW - 90_000 * S}, "late", ["late"]),
        ({"complete_us": 0, "created_us": NOW - 90_000 * S, "compared_us": NOW - S}, "copying", []),
        ({"complete_us": NOW - 901 * S}, "late", ["late"]),
        ({"complete_us": 0, "repairing": True}, "copying", ["copying"]),
        ({"unseen": True}, "copying", []),
        ({"comparing": GAP}, "complete", []),
        (IN_GAP, "copying", []),
        (IN_GAP | {"left_out": ["secret"]}, "copying", []),
        (IN_GAP | {"complete_us": NOW - 86_401 * S}, "late", ["late"]),
        (IN_GAP | {"comparing": GAP | {"advanced_us": NOW - 901 * S}}, "late", ["late"]),
        (IN_GAP | {"comparing": GAP | {"why": "daily"}}, "late", ["late"]),
        (IN_GAP | {"comparing": {"why": "gap", "began_us": NOW}}, "late", ["late"]),
        (IN_GAP | FAILS | {"failing_since_us": NOW - S}, "failing", []),
        (IN_GAP | FAILS | {"failing_since_us": NOW - 60 * S}, "failing", ["failing"]),
        ({"complete_us": NOW - 901 * S, "held": True}, "held", ["held"]),
        (FAILS | {"failing_since_us": NOW - 59 * S}, "failing", []),
        (FAILS | {"failing_since_us": NOW - 60 * S}, "failing", ["failing"]),
        (FAILS | {"failing_since_us": NOW - S, "complete_us": NOW - 901 * S}, "failing", ["failing"]),
        (FAILS | {"cause": "of a later version", "failing_since_us": NOW - 60 * S}, "failing", ["failing"]),
        ({"leads": False, "complete_us": NOW - 61 * S}, "failing", ["failing"]),
        ({"held": True, "left_out": ["secret"]}, "held", ["held"]),
        ({"checked": CHECKED | {"found": 2, "mended": 2}}, "damaged", ["damaged"]),
        ({"held": True, "checked": CHECKED | {"found": 1}}, "held", ["held", "damaged"]),
    ],
)
def test_states_and_warnings(changed: dict[str, Any], state: str, warned: list[str]) -> None:
    """Goal: only a whole, recent backup is called complete; each warning has a remedy; viewers learn no names."""
    health = BackupHealth(report(**changed), NOW)
    summary, warnings = health.summary(), [one.to_record() for one in health.warnings()]
    assert (summary["state"], [one["code"] for one in warnings]) == (
        state,
        [f"backup_{one}" for one in warned],
    )
    assert ("complete" in summary["message"]) == (summary["look"] == "fine") == (state == "complete")
    assert all(one["code"] in REMEDIES and "{" not in one["remedy"] for one in warnings)
    assert not any(name in f"{summary} {warnings}" for name in ("secret.jpg", "bucket secret"))


def test_a_gap_shows_the_last_claim_and_the_progress() -> None:
    summary = BackupHealth(report(**IN_GAP), NOW).summary()
    assert summary["message"].endswith(
        "(42 % done, about 20 min left); it has copied up to 2027-01-15T07:44:00Z"
    )
    assert summary["copied_up_to"] and summary["behind_s"] == 960


def test_a_withdrawn_claim_is_told_but_not_made() -> None:
    gone = FAILS | {"cause": "marker", "complete_us": 0, "was_complete_us": NOW - 60 * S}
    summary = BackupHealth(report(**gone), NOW).summary()
    assert summary["message"].endswith("marker file; before that it had copied up to 2027-01-15T07:59:00Z")
    assert (summary["state"], summary["copied_up_to"]) == ("failing", None) and summary["was_copied_up_to"]


@pytest.mark.parametrize(("cause", "said"), [("marker", "not mounted"), ("forbidden", "read-only")])
def test_a_folder_fails_in_the_words_of_disks(cause: str, said: str) -> None:
    for machine in ("nas-1", ""):
        told = BackupHealth(report(**FAILS | {"cause": cause, "machine": machine}), NOW).summary()["told"]
        assert (said in told) == bool(machine)


@pytest.mark.parametrize(("machines", "todo"), [(["nas"], "Start nas"), (["other"], "Add a backup")])
def test_a_folder_without_a_writer_names_its_machine(machines: list[str], todo: str) -> None:
    (warning,) = BackupHealth(
        report(machine="nas", leads=False, complete_us=NOW - 90 * S), NOW, machines
    ).warnings()
    assert "the machine nas" in warning.message and todo in warning.advice.remedy


def test_every_cause_of_a_target_has_its_words() -> None:
    assert set(get_args(Cause)) - set(CAUSES) == {"other"}


def test_the_leader_counts_and_of_two_the_one_that_claims_less() -> None:
    def claim(*reports: Any) -> int:
        (one,) = evaluate_backups([{"backups": [one], "wall_us": NOW} for one in reports] + [{}])
        return one.report["complete_us"]

    stored, withdrawn = report(leads=False, complete_us=NOW - S), report(complete_us=0)
    assert claim(stored, report()) == NOW - 3 * S
    assert claim(report(), withdrawn, stored) == 0
    assert claim(report(), report(leads=False, complete_us=0, created_us=NOW)) == 0, "it was added anew"


@pytest.mark.parametrize(
    ("cause", "do"), [("full", "free"), ("forbidden", "remount"), ("marker", "mount"), ("no-bucket", "mount")]
)
def test_steps_mend_the_disk_of_a_folder_before_they_give_it_up(cause: str, do: str) -> None:
    failing = FAILS | {"cause": cause, "failing_since_us": NOW - 60 * S}
    (warning,) = BackupHealth(report(machine="nas", **failing), NOW).warnings()
    assert warning.steps[0].items() >= {"do": do, "backup": "offsite", "machine": "nas"}.items()
    assert [step["do"] for step in warning.steps[1:]] == ["add_backup"]
    assert ("delete nothing in the backup's folder" in warning.advice.remedy) == (cause == "full")
    assert not BackupHealth(report(**failing), NOW).warnings()[0].steps, "a store has no disk"


def folder(name: str, buckets: tuple[str, ...] = (), **changed: Any) -> Any:
    settings = {
        "folder": f"/mnt/my {name}",
        "buckets": list(buckets),
        "recipient": "age1x",
        "keep_s": 90 * 86_400,
    }
    return report(**{"name": name, "machine": "nas", "settings": settings} | changed)


def unmounted(days: float = 1, **changed: Any) -> Any:
    since_us = NOW - round(days * 86_400 * S)
    gone = {"cause": "marker", "complete_us": 0, "was_complete_us": since_us, "failing_since_us": since_us}
    return folder("a", **FAILS | gone | changed)


@pytest.mark.parametrize(
    ("absent", "other", "warned"),
    [
        (unmounted(), folder("b"), []),
        (unmounted(13.9, cause="no-bucket"), folder("b"), []),
        (unmounted(buckets=("x",)), folder("b", ("x",)), []),
        (unmounted(left_out=["secrets"]), folder("b", left_out=["secrets"]), []),
        (unmounted(14), folder("b"), ["failing"]),
        (unmounted(was_complete_us=0), folder("b"), ["failing"]),
        (unmounted(cause="full"), folder("b"), ["failing"]),
        (unmounted(checked=CHECKED | {"found": 1}), folder("b"), ["damaged"]),
        (unmounted(), folder("b", ("x",)), ["failing"]),
        (unmounted(), folder("b", left_out=["secrets"]), ["failing"]),
        (unmounted(), folder("b", complete_us=0), ["failing"]),
        (unmounted(), unmounted() | {"name": "b"}, ["failing"]),
        (
            unmounted(),
            folder("b", machine="", settings=folder("b")["settings"] | {"folder": ""}),
            ["failing"],
        ),
        (unmounted(), report(name="b", machine="nas"), ["failing"]),  # led by an earlier version
    ],
)
def test_a_disk_that_is_rotated_out_is_no_warning(absent: Any, other: Any, warned: list[str]) -> None:
    """Goal: for 14 days, and only while another folder is up to date with the same buckets. Its state stays."""
    health, _ = evaluate_backups([{"backups": [absent, other], "wall_us": NOW}])
    assert [one.code for one in health.alert_warnings()] == [f"backup_{one}" for one in warned]
    assert (health.summary()["state"], health.summary()["away"]) == ("failing", not warned)


def test_rotation_keeps_the_headline_calm_and_raises_no_alert() -> None:
    cluster = Machines(1, 1, 1)
    calm = cluster.told()
    for days, faults in ((1, set()), (15, {"backup_failing a"})):
        backups = [unmounted(days, machine="m1"), folder("b", machine="m1")]
        cluster.more["m1-1"] = {"backups": backups, "wall_us": NOW}
        told = cluster.told()
        assert current_faults(told, cluster.view.snapshot(), ()) == faults
        assert (told["summary"]["title"] == calm["summary"]["title"]) == (not faults)


def test_the_headline_names_a_failure_before_its_alert() -> None:
    cluster = Machines(1, 1, 1)
    cluster.more["m1-1"] = {"backups": [unmounted(0, machine="m1")], "wall_us": NOW}
    status = cluster.told()
    assert status["summary"]["title"] == "Working, but the backup a is failing"
    assert not current_faults(status, cluster.view.snapshot(), ())


@pytest.mark.parametrize("by_setup", [False, True])
def test_an_empty_replacement_gets_commands_with_its_path_and_settings(by_setup: bool) -> None:
    machine = {"name": "nas", "host_name": "nas", "service": by_setup}
    info = {"backups": [unmounted(buckets=("secret",))], "wall_us": NOW, "machine": machine}
    ((warning,),) = (one.warnings() for one in evaluate_backups([info]))
    assert re.findall("`([^`]+)`", warning.advice.remedy) == [
        *["sudo atoll setup --from KIT --backup '/mnt/my a'"] * by_setup,
        "atoll backup remove a",
        "atoll backup add a --to 'nas:/mnt/my a' --encrypt-to age1x --keep 90d BUCKET...",
    ]
    assert warning.advice.remedy.startswith("Mount the disk") and "secret" not in str(warning)


@pytest.mark.parametrize(
    ("names_by_host", "writers"),
    [
        ({"nas": "nas", "other": "other"}, ["nas"]),
        ({"other": "nas", "nas": "other"}, ["other", "nas"]),
        ({"other": "nas", "nas": "third", "third": "other"}, ["third", "nas"]),
        ({"new": "nas", "other": "other"}, ["nas"]),
    ],
    ids=["in place", "swapped", "rotated", "in a new host"],
)
def test_a_folder_is_looked_for_where_the_data_disks_of_its_machine_are(
    names_by_host: dict[str, str], writers: list[str]
) -> None:
    infos: list[Any] = [
        {
            "backups": [unmounted(leads=name == "nas")],
            "wall_us": NOW,
            "machine": {"name": name, "host_name": host},
        }
        for host, name in names_by_host.items()
    ]
    ((warning,),) = (one.warnings() for one in evaluate_backups(iter(infos)))
    host = next(iter(names_by_host))
    assert (f"the data disks of nas are in {host}" in warning.message) == (host != "nas")
    assert warning.advice.remedy.startswith(f"Mount the disk of the backup a on {host}.")
    assert re.findall(r"--to '(\w+):", warning.advice.remedy) == writers


@pytest.mark.parametrize("closed", [0, 2])
@pytest.mark.parametrize("dead", [False, True])
@pytest.mark.parametrize(
    ("runs", "title", "lost", "repair"),
    [
        (True, "Restoring from a backup", "Not known", "when the restore has finished"),
        (False, "Not all is restored", "Perhaps", "when you have repeated the restore"),
    ],
)
def test_the_answers_agree_with_the_title_of_an_unfinished_restore(
    runs: bool, title: str, lost: str, repair: str, dead: bool, closed: int
) -> None:
    cluster = Machines(1, 1, 1)
    cluster.dead = {"m3-1"} if dead else set()
    cluster.more["m1-1"] = {
        "restore": {"closed": closed, "names": ["a", "b"][:closed], "percent": 50, "runs": runs}
    }
    summary = cluster.told()["summary"]
    can_work, is_lost, _, repair_done = summary["answers"]
    assert (summary["title"], can_work["answer"], is_lost["answer"]) == (title, "Partly", lost)
    assert (repair_done["answer"], repair_done["because"]) == ("Not yet", repair)
    assert is_lost["look"] == summary["look"]


def test_no_object_is_blamed_for_a_missing_master_key() -> None:
    health = BackupHealth(report(**FAILS | {"cause": cause_of(missing_master())}), NOW)
    assert "master key" in health.summary()["told"] and "delete" not in health.remedy


def test_a_missing_backup_or_alert_is_a_note_and_no_fault() -> None:
    cluster = Machines(1, 1, 1)
    status = cluster.told()
    assert [note["code"] for note in status["notes"]] == ["no_backup", "no_alert"] and not status["warnings"]
    assert [finding.state for finding in checkup.health(status)] == ["ok"] * 3
    stance = {"told": (0, (), 0), "failures": 0}
    cluster.more["m1-1"] = {
        "alerts": {"id": stance | {"later": stance}},
        "backups": [report()],
        "wall_us": NOW,
    }
    (note,) = (line for line in text.summary(cluster.told()) if line.startswith("Note:"))
    assert "m2 and m3 send no alerts" in note
    cluster.more["m2-1"] = cluster.more["m3-1"] = cluster.more["m1-1"]
    assert "notes" not in cluster.told()
    assert "notes" not in Machines(3, served=False).told(), "as under `atoll dev`"


def test_a_held_backup_without_its_machine_is_replaced_and_not_confirmed() -> None:
    failing, held = BackupHealth(report(machine="gone", held=True), NOW, ["nas"]).warnings()
    assert failing.steps == held.steps and "restore from them" in held.advice.remedy


@pytest.mark.parametrize(("keep_s", "is_named"), [(101, True), (99, False)])
def test_an_unverified_span_is_named_while_the_backup_keeps_it(keep_s: int, is_named: bool) -> None:
    settings = {"folder": "", "buckets": [], "recipient": "", "keep_s": keep_s}
    health = BackupHealth(report(settings=settings, unverified_us=[NOW - 200 * S, NOW - 100 * S]), NOW)
    assert ("may lack files" in health.summary()["message"]) == is_named
