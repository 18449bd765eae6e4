"""`atoll tag`: shows and changes the tags of an object."""

import click

from tools.cli.data.describing import of_version, pairs_in
from tools.clikit.candidates import objects
from tools.clikit.common_options import connects, lists
from tools.clikit.output import Column, emit
from tools.clikit.session import connect, need_key


@click.command()
@click.argument("target", metavar="BUCKET/KEY", shell_complete=objects)
@click.argument("tags", metavar="[NAME=VALUE]...", nargs=-1)
@click.option("--remove", is_flag=True, help="Remove the tags with these names, or all.")
@of_version("Of this version")
@lists
@connects
def tag(target: str, tags: tuple[str, ...], remove: bool, version: str | None) -> None:
    """Show, add or remove tags of an object. It can have up to 10, for lifecycle rules and your own programs.

    A change reads and rewrites all tags, so it can undo a change that another client makes at the same moment.

    \b
      atoll tag photos/a.jpg                        # show them
      atoll tag photos/a.jpg class=draft by=ann     # add or change
      atoll tag photos/a.jpg --remove class
    """
    bucket, key = need_key(target)
    with connect() as client:
        old_tags = dict(client.tags(bucket, key, version=version))
        if remove:
            unknown = set(tags) - old_tags.keys()
            if unknown:
                raise click.UsageError(f"{target} has no tag {min(unknown)!r}")
            wanted = {name: value for name, value in old_tags.items() if tags and name not in tags}
        else:
            wanted = old_tags | pairs_in("", tags)
        if wanted != old_tags:
            client.set_tags(bucket, key, wanted, version=version)
    rows = [{"name": name, "value": value} for name, value in wanted.items()]
    columns = [Column("NAME", lambda row: row["name"]), Column("VALUE", lambda row: row["value"])]
    emit(rows, columns, lambda row: str(row["name"]))
