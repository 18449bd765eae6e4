"""The manual's recurring jobs are systemd timers, because Fedora and minimal Ubuntu have no cron."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.documents import fences

UNITS = ROOT / "deploy/systemd"
MANUAL = sorted((ROOT / "docs").glob("*.md"))
PAGES = {"atoll-certificate": "security.md", "atoll-endpoints": "homes.md", "atoll-heartbeat": "alerts.md"}


def test_no_recipe_needs_cron() -> None:
    assert [page.name for page in MANUAL if re.search("/etc/cron|crontab", page.read_text())] == []
    assert {timer.stem for timer in UNITS.glob("*.timer")} == set(PAGES)


@pytest.mark.parametrize("name", PAGES)
def test_the_manual_installs_what_the_timer_runs(name: str) -> None:
    page = ROOT / "docs" / PAGES[name]
    commands = "".join(fences(page, "sh"))
    assert f"install -m 644 deploy/systemd/{name}.* /etc/systemd/system\n" in commands
    assert re.search(f"systemctl enable --now .*{name}.timer", commands)
    assert f"ExecStart=/usr/local/sbin/{name}\n" in (UNITS / f"{name}.service").read_text()
    assert f"`/usr/local/sbin/{name}`" in page.read_text() or f"/{name} /usr/local/sbin\n" in commands


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="make test-deps installs systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    for unit in UNITS.glob("atoll-*.*"):
        (tmp_path / unit.name).write_text(re.sub("/usr/local/sbin/.*", "/bin/true", unit.read_text()))
    command = ["systemd-analyze", "verify", "--man=no", *tmp_path.iterdir()]
    verified = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert verified.returncode == 0 and "atoll-" not in verified.stderr, verified.stderr
