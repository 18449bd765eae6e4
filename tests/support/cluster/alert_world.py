"""Real peers whose alerts wait less: `python -m tests.support.cluster.alert_world ...` is `atoll ...` with the times of
HASTY."""

from __future__ import annotations

import runpy
from functools import partial

from peer.alerts.service import Alerts
from peer.alerts.teller import Times
from peer.base.backoff import Backoff
from peer.machine import supervisor
from peer.machine.outage import Outage
from peer.runtime import assembly
from peer.status.local import damage_log

HASTY = Times(look_s=0.3, hold_s=3.0, calm_s=(3.0,), retry=Backoff(0.5, 2.0))

if __name__ == "__main__":
    assembly.Alerts = partial(Alerts, times=HASTY)
    supervisor.Outage = partial(Outage, times=HASTY)
    damage_log.APART_S = 0
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
