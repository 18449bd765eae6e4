"""`python -m tests.support.cluster.traced_peer peer ...`: a peer whose caches fill in seconds.

On SIGUSR1 it writes the live bytes by source line to the file that TRACED_TO names. This file plants one leak.
"""

import gc
import json
import os
import signal
import sys
import tracemalloc
from pathlib import Path
from typing import Any

from peer.base import times
from peer.gateway.http import headers
from peer.gateway.http.protocol import HttpServer
from peer.health.status.timeline import history
from peer.objects.lifecycle import upkeep
from peer.replication.garbage import attempt_state, purge
from peer.replication.registers import promises
from peer.runtime import run
from peer.services.backup import options
from tools.cli import main


def shrink_caches() -> None:
    promises.ENTRIES_KEPT = attempt_state.MAX_KNOWN_DEAD = purge.MAX_NOTED = 64
    history.KEPT = upkeep.MAX_CHANGED_KEYS = 2
    run.COLLECT_EVERY_S = 5.0
    object.__setattr__(options.DEFAULT, "journal_bytes", 64 << 10)
    times._iso_second = times._iso_second.__wrapped__
    headers._http_second = headers._http_second.__wrapped__


def leak_with_each_connection() -> None:
    leaked, made = [], HttpServer.connection_made

    def connection_made(*arguments: Any) -> None:
        leaked.append(object())
        cycle: list[object] = [bytearray(1000)]
        cycle.append(cycle)
        gc.collect(1)  # makes it old: only the peer's own full collections free it
        made(*arguments)

    HttpServer.connection_made = connection_made


def report(*_: object) -> None:
    tracemalloc.start()
    sys._clear_internal_caches()  # it keeps names of attributes
    lines = {str(line.traceback): line.size for line in tracemalloc.take_snapshot().statistics("lineno")}
    file = Path(os.environ["TRACED_TO"])
    file.with_suffix(".new").write_text(json.dumps(lines))
    file.with_suffix(".new").rename(file)


if __name__ == "__main__":
    shrink_caches()
    leak_with_each_connection()
    signal.signal(signal.SIGUSR1, report)
    main()
