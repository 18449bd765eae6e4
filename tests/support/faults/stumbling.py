"""Real peers whose loops fail: `python -m tests.support.faults.stumbling ...` is `atoll ...`, but the first call of
each of STEPS raises, and the second prints that it has happened."""

import itertools
import pkgutil
import runpy
import sys

STEPS = (
    "peer.runtime.housekeeping:_is_full",
    "peer.health.status.local.vitals:Vitals.check",
    "peer.health.status.local.looplag:LoopLag.beat",
    "peer.health.status.local.looplag:LoopLag.check",
    "peer.objects.encryption.bucketkeys:BucketKeys.check_master",
    "peer.replication.timekeeper:Timekeeper._say",
    "peer.replication.agreement.identity:Identity.report_to",
    "peer.replication.garbage.purge:Purge.rest_s",
    "peer.runtime.rejoin:_finish",
    "gossip.swim:Swim.tick",
)


def _stumble(step: str) -> None:
    module, _, path = step.partition(":")
    owner, _, name = path.rpartition(".")
    holder = pkgutil.resolve_name(f"{module}:{owner}" if owner else module)
    real, calls = getattr(holder, name), itertools.count()

    def stumbling(*arguments, **named):
        call = next(calls)
        if call == 0:
            raise RuntimeError(f"{step} stumbles")
        if call == 1:
            print(f"{step} goes on", file=sys.stderr, flush=True)
        return real(*arguments, **named)

    setattr(holder, name, stumbling)


if __name__ == "__main__":
    for one in STEPS:
        _stumble(one)
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
