"""`atoll mv -r --rename`: asks the cluster to move a folder, and shows the progress."""

from dataclasses import asdict
from itertools import islice

import click

from atoll.client.methods.moves import MoveInfo, MoveStep
from atoll.client.model import ObjectInfo
from atoll.client.protocol.wire import error_of_one
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, NotFound, Unavailable
from tools.cli.data.places import Below
from tools.cli.data.share import name_links
from tools.clikit.audience import Audience
from tools.clikit.common_options import current
from tools.clikit.exits import DONE, PARTLY, code_of
from tools.clikit.output import clean, count_text, size_text
from tools.clikit.progress import Steps
from tools.clikit.session import can_ask, confirm, note

BACKUP_WARNING_BYTES = 100_000_000
MAX_LISTED = 1000
"""Objects that lose a public ACL are named if they are among this many first ones, and otherwise only counted."""
STILL_RUNNING = "the cluster continues the move; run the command again to follow it"


def move_folder(client: Client, source: Below, target: Below, *, replace: bool) -> int | None:
    """Start the move, or join it if it runs, and return the exit code.

    None if the objects must move one by one, because the credentials may cover only some."""
    steps = {source.prefix: target.prefix}
    wanted = source.bucket, target.bucket, (MoveStep(source.prefix, target.prefix, replace),)
    try:
        running = [move for move in client.moves() if move.state == "running"]
        move = next((move for move in running if (move.bucket, move.to_bucket, move.steps) == wanted), None)
        if move is None:
            _confirm_backup_traffic(client, source, target)
    except Denied:
        return None
    if move is not None:
        note("this move is already running")
        return _report(_follow(client, move), [])
    first = list(islice(client.list(source.bucket, source.prefix), MAX_LISTED))
    if source.prefix and not first:
        raise NotFound(f"there is nothing below {source}")
    public = [info.key for info in first if isinstance(info, ObjectInfo) and info.public]
    name_links(source.bucket, client.announce_moves(source.bucket, steps, "plan", to_bucket=target.bucket))
    Audience(client).stores(target.bucket, target.prefix, is_folder=True)
    try:
        move = client.start_move(source.bucket, steps, to_bucket=target.bucket, replace=replace)
    except KeyboardInterrupt, Unavailable:
        note("the move may have started; run the command again to start or follow it")
        raise
    return _report(_follow(client, move), [target.prefix + key.removeprefix(source.prefix) for key in public])


def _confirm_backup_traffic(client: Client, source: Below, target: Below) -> None:
    preview = client.preview_move(source.bucket, {source.prefix: target.prefix}, to_bucket=target.bucket)
    if preview.backup_bytes >= (BACKUP_WARNING_BYTES if preview.complete else 1):
        amount = ("" if preview.complete else "more than ") + size_text(preview.backup_bytes)
        confirm(f"The backup will send {amount} after this move. Go on?")


def _follow(client: Client, move: MoveInfo) -> MoveInfo:
    try:
        return _wait(client, move)
    except Unavailable:
        note(STILL_RUNNING)
        raise
    except Denied:
        note("the move stops with its credentials; run the command with valid ones to move the rest")
        raise
    except KeyboardInterrupt:
        note(STILL_RUNNING)
        if current().yes or not can_ask() or not click.confirm("Stop the move instead?", err=True):
            raise
    client.stop_move(move.id)
    return _wait(client, move)


def _wait(client: Client, move: MoveInfo) -> MoveInfo:
    with Steps("moved") as progress:
        client.on_trouble(progress.say)
        while True:
            progress.expect(move.total)
            progress.advance(move.moved - progress.done)
            if move.state != "running":
                progress.summary(move.left)
                return move
            if not (moves := client.moves(move.id)):
                raise AtollError("the move has ended, but its result is no longer kept; list both folders")
            move = moves[0]


def _report(move: MoveInfo, public: list[str]) -> int:
    """Print what went wrong, and return the exit code. `public`: new names of objects that had a public ACL."""
    errors = [error_of_one(asdict(problem), f"{move.bucket}/{problem.key}") for problem in move.problems]
    if move.left > len(errors):
        errors.append(AtollError(f"{count_text(move.left - len(errors), 'more object')} could not be moved"))
    if move.reason:
        errors.append(error_of_one(asdict(move.reason), "the move has stopped"))
    if not errors and not move.moved and move.steps and (folder := move.steps[0].key):
        errors.append(NotFound(f"nothing was moved: {move.bucket}/{folder} was moved or deleted meanwhile"))
    for error in errors:
        note(clean(f"atoll: {error}"))
    if len(public) == move.was_public and not errors:
        for key in public:
            note(clean(f"warning: {move.to_bucket}/{key} has lost its public ACL in the move"))
    elif move.was_public:
        note(f"warning: {count_text(move.was_public, 'object')} lost a public ACL in the move")
    if not errors:
        return DONE
    return PARTLY if move.moved else code_of(errors[0])
