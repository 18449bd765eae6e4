"""Real peers whose alerts wait less: `python -m tests.support.cluster.alert_world ...` is `atoll ...` with the times of
HASTY."""

import runpy
from functools import partial

from atoll.base.backoff import Backoff
from peer.health.alerts.notifier import AlertTimes
from peer.health.alerts.service import Alerts
from peer.health.status import starts
from peer.health.status.local import damage_log
from peer.runtime import assembly
from peer.runtime.machine import supervisor
from peer.runtime.machine.outage import Outage

HASTY = AlertTimes(poll_interval_s=0.3, alert_after_s=3.0, resolve_after_s=(3.0,), retry=Backoff(0.5, 2.0))

if __name__ == "__main__":
    assembly.Alerts = partial(Alerts, times=HASTY)
    supervisor.Outage = partial(Outage, times=HASTY)
    damage_log.MIN_GAP_S = 0
    starts.START_S = (
        HASTY.alert_after_s
    )  # as with the real times, a start is over when the first alert is due
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
