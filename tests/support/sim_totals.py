"""Combines the totals of a large batch of seeds that several tests, on different workers, run in parts."""

from __future__ import annotations

import json
import os

import pytest

from tools.sim.batch import Totals


def whole(
    tmp_path_factory: pytest.TempPathFactory, batch: str, parts: int, part: int, totals: Totals
) -> Totals | None:
    """Save the totals of this part. Return those of the whole batch if all parts have ended, else None."""
    run = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        run = run.parent  # the folder that all workers share
    directory = run / f"totals-{batch}"
    directory.mkdir(exist_ok=True)
    written = directory / f"{part}.new"
    written.write_text(json.dumps([totals.seeds, totals.faults, totals.safeguards]))
    written.rename(directory / str(part))
    known = [directory / str(number) for number in range(parts)]
    if not all(path.exists() for path in known):
        return None
    together = Totals(totals.expected_faults, totals.expected_safeguards)
    for path in known:
        seeds, faults, safeguards = json.loads(path.read_text())
        together.seeds += seeds
        together.faults.update(faults)
        together.safeguards.update(safeguards)
    return together
