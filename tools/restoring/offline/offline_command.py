"""The base class of `atoll backup ls` and `get`, which read a backup without a cluster.

These commands continue after a fault, and warn of it at the end.
"""

import sys

from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import note
from tools.restoring.base_command import BaseCommand, print_notes
from tools.restoring.formatting import join_names
from tools.restoring.reading.history import History, unrecorded_contents

JOBS = 8
"""The number of keys that are read at once."""
MAX_FAULTS = 30


class OfflineCommand(BaseCommand):
    def _check_unrecorded(self, history: History) -> None:
        """Add a fault if the backup has the bytes of one of the key's versions, but not its metadata (its record)."""
        if contents := unrecorded_contents(history, self._plan.at_us, self._last_claim_us):
            self._add_fault(
                history.name, f"{join_names(contents, 1)} has no record, so a version may be missing"
            )

    def _add_fault(self, directory: str, reason: object) -> None:
        if len(self._faults) < MAX_FAULTS:
            self._faults.append(f"{self._source.names.label(directory)}: {reason}")
        elif len(self._faults) == MAX_FAULTS:
            self._faults.append("more files are in doubt; `atoll backup check --from` with --all names them")

    def _finish(self, *, is_damaged: bool = False) -> int:
        sys.stdout.flush()
        self._check_pruning()  # old states may have been deleted from the backup while it was read
        print_notes(self._warnings())
        has_lost_files = self._lost_count > 0
        if (is_damaged or has_lost_files) and (advice := self._source.damage_advice()):
            note(advice)
        return PARTLY if self._warnings() else DONE
