"""What `atoll rm` prints with `-o`: the objects and versions that it has removed."""

from collections.abc import Callable

import click

from atoll.client.model import Deleted
from tools.clikit.common_options import current
from tools.clikit.exits import INTERRUPTED, code_of
from tools.clikit.output import JSON_FORMS, json_text, shown, write

_START = '{"command": "rm", "removed": ['


class Removals:
    """Prints each removal as it comes, as there may be more than fit into memory.

    Scripts expect one JSON object from `rm`, so the records are a list within it, and jsonl has one line.
    """

    def __init__(self) -> None:
        self.exit_code = 0
        self._form = current().output
        self._last: str | None = None  # held back, as its comma depends on the next one

    def __enter__(self) -> Removals:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        """Complete the JSON, also after an error, unless that came before the first removal."""
        if self._form not in JSON_FORMS or (error is not None and self._last is None):
            return
        end = f'], "exit_code": {self.exit_code if error is None else _exit_code_of(error)}}}'
        if self._last is None:
            write(_START + end)
        else:
            write(f"  {self._last}\n{end}" if self._form == "json" else self._last + end)

    def add(self, deleted: Deleted, write_line: Callable[[str], None] = write) -> None:
        if self._form == "name":
            write_line(shown(deleted.key))
        elif self._form in JSON_FORMS:
            if self._form == "json":
                write_line(_START if self._last is None else f"  {self._last},")
            else:
                write(_START if self._last is None else f"{self._last}, ", end="")
            fields = ("bucket", "key", "existed", "version", "marker")
            self._last = json_text({name: getattr(deleted, name) for name in fields})


def _exit_code_of(error: BaseException) -> int:
    if isinstance(error, KeyboardInterrupt | click.Abort):
        return INTERRUPTED
    return error.exit_code if isinstance(error, click.ClickException) else code_of(error)
