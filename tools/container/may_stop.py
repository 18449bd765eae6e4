"""Waits until this pod, the machine ATOLL_ZONE, can stop without making data unreadable, but at most SECONDS.

    python -m tools.container.may_stop SECONDS

A StatefulSet with parallel start goes on with a rolling restart although a pod with a lower number is down, and no
disruption budget binds it.
"""

from __future__ import annotations

import os
import sys
import time
from urllib.parse import quote

from tools.container.ask import ask

EVERY_S = 1.0
LINGER_S = 5.0
"""Services stop sending new clients meanwhile. And pods that are all deleted at once all ask before the first one stops."""


def is_needed(machine: str) -> bool:
    """Whether the cluster is available now, and would not be without the machine."""
    not_known = {"safe": False, "verdict": ""}  # the answer is slow just when other machines or links fail
    answer = ask(f"/health/cluster?maintenance={quote(machine)}", if_late=not_known) or {}
    return answer.get("safe") is False and answer["verdict"] != "unavailable"


def main() -> None:
    until_s = time.monotonic() + float(sys.argv[1])
    while time.monotonic() < until_s and is_needed(os.environ["ATOLL_ZONE"]):
        time.sleep(EVERY_S)
    time.sleep(LINGER_S)


if __name__ == "__main__":
    main()
