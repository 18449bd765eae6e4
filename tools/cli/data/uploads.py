"""`atoll uploads`: lists or aborts unfinished uploads in parts."""

import click

from atoll.client.model import parse_time
from atoll.errors import AtollError
from tools.clikit.candidates import objects
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.output import Column, Records, count_text, emit, time_text
from tools.clikit.parallel import Tally
from tools.clikit.session import confirm, connect, note, split_target


@click.command()
@click.argument("target", metavar="BUCKET[/PREFIX]", shell_complete=objects)
@click.option("--abort", is_flag=True, help="Abort them and delete what was sent.")
@lists
@confirms
@connects
def uploads(target: str, abort: bool) -> int:
    """List large uploads that were interrupted or are still in progress. --abort aborts both kinds.

    `atoll put` of the same file to the same key, with the same type, headers and tags, continues an interrupted one.
    Until then, its parts use space; `atoll du` says how much.
    """
    bucket, prefix = split_target(target)
    with connect() as client:
        unfinished = client.uploads(bucket, prefix)
        if not abort:
            columns = [
                Column("BEGUN", lambda row: time_text(parse_time(row["begun"]))),
                Column("UPLOAD", lambda row: row["upload"]),
                Column("KEY", lambda row: row["key"]),
            ]
            emit((upload.to_json() for upload in unfinished), columns, lambda row: str(row["key"]))
            return 0
        if unfinished:
            confirm(f"Abort {count_text(len(unfinished), 'unfinished upload')} to {target}?")
        tally, records = Tally(1, note), Records()
        for upload in unfinished:
            try:
                client.abort_upload(bucket, upload.key, upload.upload)
                tally.count(upload.key, None)
                records.add(upload.to_json(), upload.key)
            except AtollError as problem:
                if not tally.count(upload.key, problem):
                    break
    records.end()
    note(f"aborted {count_text(tally.done, 'upload')}")
    return tally.exit_code()
