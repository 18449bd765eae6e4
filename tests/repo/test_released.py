"""Compatibility: programs written for an earlier version keep working."""

from collections.abc import Callable

import click

from tests.support.released import surface
from tests.support.released.surface import RECORD, Surface

HOW = "a program written against a released version would break: keep the old form beside the new one (testing.md)"


def test_nothing_released_is_missing() -> None:
    """Goal: every recorded command, option, setting, route, field, Python name and exit code still exists, and callers
    need to give no more than before. test_released_peer.py checks the metrics."""
    broken = [line for line in Surface.load(RECORD).broken_by(surface.read("")) if ": metric " not in line]
    assert not broken, "\n".join([HOW, *broken])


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


def test_only_what_is_documented_is_recorded() -> None:
    public = {"command atoll simple", "python atoll.AsyncClient.stat(key=)", "error code NoSuchBucket"}
    private = {"command atoll sim new", "python atoll.Client.core", "environment ATOLL_OF_NO_PAGE"}
    assert Surface(public | private).documented().has == public
