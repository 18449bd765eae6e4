"""Waits until this pod, the machine ATOLL_ZONE, can stop without making data unreadable, but at most SECONDS.

    python -m tools.container.may_stop SECONDS

A StatefulSet with parallel start goes on with a rolling restart although a pod with a lower number is down, and no
disruption budget binds it.
"""

import os
import sys
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

from tools.container.ask import ask, endpoint

LISTEN = "0A"  # the state of a socket in /proc/net/tcp
EVERY_S = 1.0
LINGER_S = 5.0
"""Services stop sending new clients meanwhile. And pods that are all deleted at once all ask before the first one stops."""
OLD_PODS = (
    "Other pods run a version that is too old to work with this one; delete them, so that they start with the new image"
    ' ("From an older version" in docs/upgrade.md)'
)


def is_needed(machine: str) -> bool:
    """Whether the cluster is available now, and would not be without the machine. True if a running peer does not say."""
    answer = _ask_about(machine)
    if answer is None:
        return _has_listener(endpoint()[2])
    is_removed = answer.get("error", {}).get("code") == "NoSuchNode"
    return not (is_removed or answer.get("safe") or answer.get("verdict") == "unavailable")


def _ask_about(machine: str) -> dict[str, Any] | None:
    return ask(f"/health/cluster?maintenance={quote(machine)}")


def _has_listener(port: int) -> bool:
    rows = [
        line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()
    ]
    return any(local.endswith(f":{port:04X}") and state == LISTEN for _, local, _, state, *_ in rows)


def main() -> None:
    until_s = time.monotonic() + float(sys.argv[1])
    while (needed := is_needed(os.environ["ATOLL_ZONE"])) and time.monotonic() < until_s:
        time.sleep(EVERY_S)
    time.sleep(LINGER_S)
    if needed:  # Kubernetes stops the pod anyway, and records the event FailedPreStopHook
        problem = "stopWaitSeconds is over, but the cluster has not confirmed that it can spare this pod"
        is_mixed = (_ask_about(os.environ["ATOLL_ZONE"]) or {}).get("outdated")
        sys.exit(f"{problem}. {OLD_PODS}" if is_mixed else problem)


if __name__ == "__main__":
    main()
