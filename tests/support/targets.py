"""A plugin of pytest that gives each test its target of make, its deadline and its random draws."""

import random
import re
import signal

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.internal.conjecture import providers

from tests import ROOT
from tests.support.effort import FULL, examples

_NAMED, *_IGNORED = (ROOT / "tests/quick.txt").read_text().strip().split("\n--ignore=")
QUICK = re.compile(rf"(?!{'|'.join(_IGNORED)})({'|'.join(_NAMED.split())})\b")
DEADLINES_S = {"soak": 0, "figures": 12 * 3600, "outside": 3 * 3600, "slow": 3600, "rest": 1200, "quick": 400}
"""Of a test's markers, the first in this order is its target. A soak is as long as its caller says."""
MACHINE_LACKS = re.compile(
    r"(?s)(?!.*(No such file or directory: '|not found|missing|not installed))"
    r".*\b(here|root|this (build|file system|processor))\b"
)
"""The reasons for which CI may skip a test. A missing program is none."""

settings.register_profile(
    "atoll",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    max_examples=examples(100),
    derandomize=not FULL,
    # That phase runs git, which unit tests refuse; the refusal would hide the failure.
    phases=[phase for phase in Phase if phase is not Phase.explain],
)
settings.load_profile("atoll")
if not FULL:
    # Hypothesis also draws constants from all imported modules, so its draws would depend on which tests ran before.
    # It has no setting against that. This line fails if the function is renamed.
    pytest.MonkeyPatch().setattr(providers, "_get_local_constants", providers.Constants)


def target_of(item: pytest.Item) -> str:
    is_quick = QUICK.match(item.nodeid) and not item.get_closest_marker("alone")
    return next(filter(item.get_closest_marker, DEADLINES_S), "quick" if is_quick else "rest")


def pytest_itemcollected(item: pytest.Item) -> None:
    target = target_of(item)
    item.own_markers = [mark for mark in item.own_markers if mark.name not in DEADLINES_S]
    item.add_marker(target)
    if item.config.getoption("timeout") is None:
        item.add_marker(pytest.mark.timeout(DEADLINES_S[target] * (10 if FULL else 1)))


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer():
    """Repeat the alarm, because an event loop swallows the error if it interrupts a task that nobody awaits."""
    result = yield
    signal.setitimer(signal.ITIMER_REAL, signal.getitimer(signal.ITIMER_REAL)[0], 3)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if not FULL:
        random.seed(f"{item.path.name} {item.name}")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    return _unskipped(report) if target_of(item) in ("quick", "rest") else report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    """A module that skips itself has no target, so it counts as one of CI."""
    return _unskipped((yield))


def _unskipped(report):
    is_skip = report.skipped and isinstance(report.longrepr, tuple)  # an expected failure has a traceback
    if is_skip and not MACHINE_LACKS.match(report.longrepr[2]):
        report.outcome, report.longrepr = "failed", report.longrepr[2].removeprefix("Skipped: ")
    return report
