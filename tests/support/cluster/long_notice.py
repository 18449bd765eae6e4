"""The command line, with a notice of a stop that lasts as long as `--drain`."""

import math
import runpy

from peer.base import stop_notice

if __name__ == "__main__":
    stop_notice.NOTICE_S = math.inf
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
