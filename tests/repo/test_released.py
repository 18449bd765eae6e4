"""Compatibility: programs written for an earlier version keep working, and data that it stored can be read."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from importlib import import_module
from pathlib import Path

import click
import pytest

from peer.base.moved import MOVED
from tests.support.cluster.world import ClusterWorld
from tests.support.released import kept_data, surface
from tests.support.released.earlier import earlier_code, replace_code, runs
from tests.support.released.surface import RECORD, Surface

HOW = "a program written against a released version would break: keep the old form beside the new one (testing.md)"


def test_nothing_released_is_missing(record_property: Callable[[str, object], None]) -> None:
    """Goal: every recorded command, option, setting, route, field, Python name, metric and exit code still exists, and
    callers need to give no more than before."""
    released, present = Surface.load(RECORD), surface.read(surface.live_page())
    broken = released.broken_by(present)
    assert not broken, "\n".join([HOW, *broken])
    record_property(
        "not recorded yet (python -m tests.support.released.surface)", len(present.has - released.has)
    )


def command(*options: click.Parameter) -> Surface:
    """The surface of a program with one command that has these options."""
    found = Surface()
    surface.add_command(found, "atoll put", click.Command("put", params=list(options)))
    return found


def function(value: Callable[..., object]) -> Surface:
    """The surface of a program with one function."""
    found = Surface()
    surface.add_callable(found, "put", value, bound=False)
    return found


def test_incompatible_changes_are_noticed() -> None:
    """Goal: the comparison reports removed, renamed and newly required parameters. It accepts new optional ones, and
    required ones that became optional."""
    key, jobs = click.Argument(["key"]), click.Option(["--jobs"])
    assert not command(key, jobs).broken_by(command(click.Argument(["name"]), jobs, click.Option(["--new"])))
    (gone, *_) = command(key, jobs).broken_by(command(key))
    assert gone == "was released and is missing or different: command atoll put --jobs VALUE"
    more = command(jobs).broken_by(command(key, jobs))
    assert more == ["command atoll put needs: was released without argument 1"]

    released = function(lambda bucket, key: None)
    assert not released.broken_by(function(lambda bucket, key="", *, check=True: None))
    assert released.broken_by(function(lambda bucket, key, check: None))
    assert released.broken_by(function(lambda key, bucket: None))
    assert released.broken_by(function(lambda bucket, name: None))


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


def test_the_released_version_reads_data_that_this_version_has_written(
    old_peer: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: a downgrade works: the released version reads its own objects and those that the present version has added."""
    released = earlier_code(tmp_path / "released")
    kept_data.start(old_peer)
    new = {"new/inline": b"new", "new/chunks": kept_data.OBJECTS["manifest"][::-1]}
    with old_peer.client() as client:
        for key, body in new.items():
            client.put(kept_data.EMPTY, key, body)
    replace_code(old_peer, 0, released)
    with old_peer.client() as client:
        for key, body in new.items():
            assert client.get(kept_data.EMPTY, key).read() == body
            client.delete(kept_data.EMPTY, key)
        kept_data.check(client)


@pytest.mark.parametrize("old", sorted(MOVED))
def test_a_moved_module_is_imported_by_its_released_name(old: str) -> None:
    """Goal: the released name gives the very module, not a second copy of it."""
    assert import_module(old) is import_module(MOVED[old])


def test_a_moved_module_is_run_by_its_released_name() -> None:
    """Goal: `python -m` runs a module that has moved, and `tools.dev` still has the names of its commands."""
    ran = subprocess.run([sys.executable, "-m", "tools.ring_table", "--help"], capture_output=True, text=True)
    assert ran.returncode == 0 and "--zones" in ran.stdout
    assert import_module("tools.dev").dev.name == "dev"
