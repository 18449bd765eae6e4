"""What a new leader does about the failure that the previous one has stored."""

from unittest.mock import Mock

import pytest

from peer.services.backup.leader.failures import FailureTracker


@pytest.mark.parametrize(("cause", "is_due"), [("marker", True), ("no-bucket", True), ("one-key", False)])
def test_a_target_that_was_away_is_tested_at_once(cause: str, is_due: bool) -> None:
    """A test write would succeed although one key keeps failing, so the backlog gets time to confirm that."""
    assert FailureTracker(Mock(now=lambda: 5.0), Mock(), [cause, "", 1], Mock()).is_probe_due() == is_due
