"""The console in a real browser, on machines whose peers share an address."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.console.browser import browsers, page_of, until
from tests.support.console.steps import register, upload


@pytest.mark.slow
def test_the_page_goes_on_at_another_machine(tmp_path: Path) -> None:
    (letter := tmp_path / "letter.txt").write_text("Dear Ann")
    with (
        MachineWorld(tmp_path, 3, 2) as world,
        browsers() as browser,
        page_of(browser, world.machines[0].url) as page,
    ):
        register(page, "ann")
        world.machines[0].kill()
        upload(page, letter)
        until(page, "1 file stored")
        until(page, "went on after an interruption", "aside")
