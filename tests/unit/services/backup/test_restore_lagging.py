"""What a restore asks if its backup was still catching up."""

from unittest.mock import Mock

import click
import pytest

from tools.clikit.common_options import current
from tools.clikit.exits import UnsafeRefusal
from tools.restoring import lagging_backup


def test_a_script_needs_yes_for_late_changes_that_may_grant_access(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lagging_backup, "LateGrants", lambda _: Mock(kept=["user ben"]))
    with click.Context(click.Command("restore")):
        current().no_input = True
        lagging = lagging_backup.LaggingBackup(Mock(parts=[], last_claim_us=0), 0, 0, [])
        with pytest.raises(UnsafeRefusal, match="user ben"):
            lagging.confirm_recovery()
        current().yes = True
        lagging.confirm_recovery()
