"""Finds buckets that are still public, or still expire their objects, although the file has no line that says so.

Deleting a line undoes nothing, but whoever deletes `public` or `expire` expects just that. The cluster does not know which
line made a setting, so it may also have been made by hand. Therefore the user decides.
"""

import json
from collections.abc import Iterator
from contextlib import suppress

from atoll.client.sync import Client
from atoll.errors import Denied, NotFound
from tools.apply.settings import expiry_rules, unpublishes
from tools.apply.wishes import Entry, Spec
from tools.cli.data.aws_forms import Json
from tools.cli.data.public_access import public_place


def missing_lines(spec: Spec, client: Client, *, will_apply: bool = False) -> str:
    """A sentence for each line that the file lacks; "" if there is none. `will_apply`: all entries are applied next."""
    return "\n".join(
        f"{spec.source}: {entry.heading}: {problem}"
        for entry in spec.buckets
        for problem in _problems(entry, client, will_apply)
    )


def _problems(entry: Entry, client: Client, will_apply: bool) -> Iterator[str]:
    def unmentioned(setting: str) -> Json | None:
        if setting not in entry.values:
            with suppress(NotFound, Denied):
                return client.bucket_setting(entry.name, setting, tenant=entry.values.get("tenant"))
        return None

    if (
        "public" not in entry.values
        and (place := public_place(unmentioned("policy"), entry.name)) is not None
        and not (place == "" and will_apply and unpublishes(entry.values))
    ):
        line = f"public = {json.dumps(place or True, ensure_ascii=False)}"
        yield f"the bucket is public; write `public = false` to close it, or `{line}` to keep that"
    if lifecycle := unmentioned("lifecycle"):
        days = lifecycle["rules"][0].get("expire", {}).get("days")
        if lifecycle == expiry_rules(days):
            line = f'expire = "{days}d"'
            yield f'the bucket deletes its objects; write `expire = "never"` to stop that, or `{line}` to keep it'
