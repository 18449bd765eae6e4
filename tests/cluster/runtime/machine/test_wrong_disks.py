"""A search with real processes: a machine starts with wrong disks, and then with the right ones again.

Its databases, its data disks and the backup's target are each current, older, half copied or missing. No file may be lost in
the end, and no state in between may be called healthy or complete unless it is.
"""

import itertools
from pathlib import Path

import pytest

from tests.support.cluster.wrong_disks import IS_OLDER, STATES, Shown, Site, site, wait_until_nothing_is_lost
from tests.support.waiting import wait_until

WAITS = (IS_OLDER, "its rows are missing", " is empty", "is missing", "under the new id", "starts again in")
"""How the log says that a disk is not in use."""
IN_CI = {(1, "half", "half", "older")}


def cases() -> list[object]:
    """The slow tests exchange either the machine's own disks or the target, and the soak tests both."""
    found = []
    for case in itertools.product((1, 3), STATES, STATES, STATES):
        _, rows, disks, target = case
        is_simple = target == "current" or rows == disks == "current"
        marks = () if case in IN_CI else pytest.mark.slow if is_simple else pytest.mark.soak
        found.append(pytest.param(*case, marks=marks))
    return found


def is_healthy(made: Site, machine: int = 0) -> bool:
    return (made.world.machines[machine].json_of("/v1/cluster") or {}).get("verdict") == "healthy"


def let_it_run(made: Site, *, may_heal: bool) -> bool:
    """Wait until the machine has refused its disks, or has had the chance to free space. Return whether it serves."""

    def is_refused() -> bool:
        if may_heal and (IS_OLDER in made.log or "under the new id" in made.log):
            return False
        return not made.machine.running or any(text in made.log for text in WAITS)

    wait_until(lambda: is_refused() or made.scrub_passes() >= 2, f"it settles (see {made.machine.place})")
    return not is_refused()


def check_claims(made: Site, shown: list[Shown], *, is_snapshot: bool, target: str) -> None:
    """A snapshot of all disks cannot know what it lacks. Only the backup can, and then it is held."""
    expected = {key: body for key, body in made.files.items() if not is_snapshot or key.startswith("old/")}
    if is_healthy(made):
        assert not set(made.wrong_files()) & expected.keys()
    if any(one.is_lost == "No" or one.title == "All is well" for one in shown):
        assert not set(made.wrong_files()) & (made.files if target == "current" else expected).keys(), shown
    waited = made.world.atoll("--patience", "3", "backup", "status", "--wait")
    if waited.returncode == 0:
        assert expected.items() <= made.files_in_backup().items()


def serve_again(made: Site) -> None:
    """Start with the right disks. If the wrong ones have served meanwhile, do as the log says."""
    made.start()
    if len(made.world.machines) == 1:
        wait_until(lambda: made.log.count(IS_OLDER) > 1 or "ready: " in made.log, "it serves, or asks")
        if "ready: " not in made.log:
            made.wait_for_log(IS_OLDER, len(made.machine.disks))
            made.accept_loss()
    made.world.wait_healthy()


@pytest.mark.parametrize(("machines", "rows", "disks", "target"), cases())
def test_the_right_disks_bring_every_file_back(
    tmp_path: Path, machines: int, rows: str, disks: str, target: str
) -> None:
    # Without any of its disks, only a service's state directory tells a machine from a new one.
    service = rows == disks == "missing"
    with site(tmp_path, machines, 3 if machines == 1 else 1, backup=True, service=service) as made:
        made.exchange(rows=rows, disks=disks, target=target)
        with made.watching_status() as shown:
            made.start()
            serves = let_it_run(made, may_heal=machines > 1)
        if serves:
            check_claims(made, shown, is_snapshot=machines == 1 and rows == "older", target=target)
        elif machines > 1:
            wait_until(lambda: not is_healthy(made, 1), "the others miss the machine")
            assert not made.wrong_files(1)
        wait_until(made.answers_or_refuses, "no client is left waiting")
        made.stop()

        made.put_back()
        with made.watching_status() as shown:
            serve_again(made)
            wait_until_nothing_is_lost(shown)
        assert not made.wrong_files()
        if made.world.atoll("backup", "status", "--wait").returncode:
            assert made.backup_state() == "held"  # the wrong disks have written to it
            made.run("backup", "add", "usb", "--confirm", "--yes")
            made.run("backup", "status", "--wait")
        assert made.files_in_backup() == made.files
