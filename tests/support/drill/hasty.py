"""`python -m tests.support.drill.hasty ...` is `atoll ...` with short timers, in the network namespace DRILL_NETWORK and
with the host name DRILL_NAME."""

import ctypes
import os
import runpy
import socket
from functools import partial
from importlib import import_module

from peer.health.alerts.notifier import AlertTimes
from peer.runtime import assembly
from peer.runtime.machine import supervisor

CLONE_NEWUTS, CLONE_NEWNET = 0x04000000, 0x40000000
TIMERS_S = {
    "peer.services.backup.leader.claim_schedule.CLAIM_INTERVAL_S": 5,
    "peer.services.backup.leader.failures.PROBE_AFTER_S": 2,
    "peer.runtime.machine.address.POLL_INTERVAL_S": 1,
    "peer.runtime.machine.supervisor.HANGS_S": 18,
    "peer.runtime.machine.supervisor.LATE_S": 15,
    "peer.runtime.machine.supervisor.STOP_S": 5,
    "peer.replication.healing.antientropy.PASS_EVERY_S": 20,
    "peer.replication.healing.eviction.MEASURE_S": 10,
    "peer.replication.healing.eviction.STALLED_S": 15,
    "peer.runtime.network.UNMET_S": 15,
    "peer.runtime.resignation.HANGS_S": 18,
    "peer.runtime.resignation.READ_ONLY_S": 3,
    "peer.health.status.backups.FAILURE_GRACE_S": 10,
}
libc = ctypes.CDLL(None, use_errno=True)

if __name__ == "__main__":
    with open(f"/var/run/netns/{os.environ['DRILL_NETWORK']}") as network:
        assert libc.setns(network.fileno(), CLONE_NEWNET) == libc.unshare(CLONE_NEWUTS) == 0
    socket.sethostname(os.environ["DRILL_NAME"])
    for timer, seconds in TIMERS_S.items():
        module, _, name = timer.rpartition(".")
        assert getattr(import_module(module), name) > seconds
        setattr(import_module(module), name, seconds)
    alerts = AlertTimes(alert_after_s=float(os.environ["DRILL_ALERT_S"]), resolve_after_s=(6.0,))
    assembly.Alerts = partial(assembly.Alerts, times=alerts)
    supervisor.Outage = partial(supervisor.Outage, times=alerts)
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
