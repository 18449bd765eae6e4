"""Compatibility of a running peer: its metrics, and the data that the first release stored."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.released import kept_data, surface
from tests.support.released.earlier import runs
from tests.support.released.surface import RECORD, Surface


def test_no_released_metric_is_missing(record_property: Callable[[str, object], None]) -> None:
    released, present = Surface.load(RECORD), surface.read(surface.live_page())
    assert released.broken_by(present) == []
    record_property(
        "not recorded yet (python -m tests.support.released.surface)", len(present.has - released.has)
    )


@pytest.fixture
def old_peer(tmp_path: Path) -> Iterator[ClusterWorld]:
    """A peer on the data directory of the first released version, not started yet."""
    with closing(kept_data.unpacked(tmp_path / "peers")) as world:
        yield world


def test_this_version_reads_the_data_of_the_first_release(old_peer: ClusterWorld) -> None:
    """Goal: the present version starts on the data of the first release and reads all of its objects."""
    kept_data.start(old_peer)
    assert runs(old_peer, 0, None)
    with old_peer.client() as client:
        kept_data.check(client)
