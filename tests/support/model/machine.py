"""Draws sequences of steps with Hypothesis, replays them from their text, and shrinks one that breaks a law."""

import random
import shlex
import shutil
import time
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import deepcopy
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from tests.support.cli.runner import Atoll
from tests.support.model import laws
from tests.support.model.cluster import GatewayCluster
from tests.support.model.reference import OPERATORS, Reference, Sender, User
from tests.support.model.run import GUEST, NotNow, Run
from tests.support.model.slow_target import set_rules
from tests.support.model.steps import STEPS, choices

FEATURES = sorted({name for one in STEPS.values() for name in one.weights} - {"always", "peers"})
FEATURES_OF_A_RUN = 3
STEPS_OF_A_RUN = 30
SHRINK_S = 300
FIRST_FILES = ("put one apple/xenon ann api inline", "put two apple/xenon ben s3 chunked")
SWITCHED_ON_BY = {
    "versions": ["versioning one ann"],
    "locks": ["versioning one ann", "lock_bucket one ann on"],
    "shares": ["join_group ben"],
    "backup": ["back_up"],
    "lag": ["fill one apple/", "back_up"],
    "cuts": ["fill one apple/", "back_up"],
    "rewinds": ["versioning one ann", "fill one apple/"],
    "rollback": ["back_up", "copy_disks"],
}


class Model:
    """Runs stories, each from a copy of the same disks: ann and cat have the bucket `one`, and ben has `two`."""

    def __init__(self, cluster: GatewayCluster) -> None:
        self.cluster = cluster
        self.taken: Counter[str] = Counter()
        self.story: list[str] = []
        self.run = Run(cluster, first := Reference())
        first.senders = {"root": Sender(User("root", OPERATORS), cluster.credentials), "guest": GUEST}
        first.clerks[OPERATORS] = Sender(User("clerk", OPERATORS), cluster.credentials)
        for tenant, users, bucket in (("red", ["ann", "cat"], "one"), ("blue", ["ben"], "two")):
            self.run.create_tenant(tenant)
            for user in users:
                self.run.create_user(user, tenant)
            self.take(f"create_bucket {bucket} {users[0]} api")
        cluster.save("first")
        self._first = first

    def begin(self) -> None:
        self.cluster.day = self.cluster.gateway = 0
        set_rules(self.cluster.target, {})
        self.cluster.load("first")
        shutil.rmtree(self.cluster.home / "laptops", ignore_errors=True)
        shutil.rmtree(self.cluster.target, ignore_errors=True)
        self.run, self.story = Run(self.cluster, deepcopy(self._first)), []

    def take(self, line: str) -> bool:
        """False if the step is not possible now."""
        name, *words = shlex.split(line)
        self.story.append(line)
        try:
            STEPS[name].take(self.run, words)
        except NotNow:
            self.story.pop()
            return False
        self.taken[name] += 1
        laws.after_step(self.run, len(self.story))
        return True

    def replay(self, story: Sequence[str]) -> None:
        self.begin()
        for line in story:
            self.take(line)
        laws.at_rest(self.run)

    def explore(self, number: int, features: Sequence[str] = ()) -> None:
        """Run the sequence of a seed, by default with features that it draws. A failure has the shrunk story."""
        failures: list[AssertionError] = []
        options = settings(
            max_examples=2,
            stateful_step_count=STEPS_OF_A_RUN,
            phases=[Phase.generate],
            database=None,
            deadline=None,
            suppress_health_check=list(HealthCheck),
        )
        run_state_machine_as_test(
            seed(number)(lambda: StateMachine(self, features, failures)), settings=options
        )
        if failures:
            story, failure = self._shrink(self.story, failures[0])
            raise AssertionError("\n".join([f"seed {number}: {failure}", "", *story])) from failure

    def _shrink(self, story: list[str], failure: AssertionError) -> tuple[list[str], AssertionError]:
        """Drop lines while the same law breaks. Hypothesis would need hundreds of tries, and each starts a cluster."""
        end_s, law = time.monotonic() + SHRINK_S, str(failure).partition(":")[0]
        for size in (8, 3, 1, 1):
            end = len(story)
            while end > 0 and time.monotonic() < end_s:
                try:
                    self.replay(story[: max(0, end - size)] + story[end:])
                except AssertionError as again:
                    if str(again).startswith(law):
                        story, failure = self.story, again
                end = min(end - size, len(story))
        return story, failure


class StateMachine(RuleBasedStateMachine):
    """A run has only a few features (swarm testing): draws from all steps would rarely bring three related ones together."""

    DRAW = st.binary(min_size=8, max_size=8)

    def __init__(self, model: Model, features: Sequence[str], failures: list[AssertionError]) -> None:
        super().__init__()
        self._model, self._features, self._failures = model, features, failures
        self._weights: list[int] = []

    @initialize(draw=DRAW)
    def choose_features(self, draw: bytes) -> None:
        if self._failures or not any(draw):  # Hypothesis begins every seed with the same simplest example
            return
        rng = random.Random(draw)
        features = [*(self._features or rng.sample(FEATURES, FEATURES_OF_A_RUN)), "always", "peers"]
        self._weights = [sum(one.weights.get(name, 0) for name in features) for one in STEPS.values()]
        opening = [*rng.choice([[], SWITCHED_ON_BY["versions"]]), *FIRST_FILES]
        opening += [line for name in features for line in SWITCHED_ON_BY.get(name, ())]
        with self._until_failure():
            self._model.begin()
            for line in dict.fromkeys(opening):
                self._model.take(line)

    @rule(draw=DRAW)
    def take_a_step(self, draw: bytes) -> None:
        rng = random.Random(draw)
        with self._until_failure():
            while self._weights and not self._model.take(self._line(rng)):
                pass

    def teardown(self) -> None:
        if self._weights:
            with self._until_failure():
                laws.at_rest(self._model.run)

    def _line(self, rng: random.Random) -> str:
        (name,), chosen = rng.choices(list(STEPS), self._weights), {}
        for parameter, kind in STEPS[name].parameters.items():
            chosen[parameter] = rng.choice(choices(self._model.run.ref, parameter, kind, chosen))
        return shlex.join([name, *chosen.values()])

    @contextmanager
    def _until_failure(self) -> Iterator[None]:
        try:
            yield
        except AssertionError as failure:
            self._failures.append(failure)
            self._weights = []
        except Exception as error:  # noqa: BLE001 - an answer of an unexpected form; Hypothesis would run it all again
            self._failures.append(AssertionError(f"unexpected: {traceback.format_exception(error)[-3:]}"))
            self._weights = []


@contextmanager
def model_in(home: Path, peers: int = 1) -> Iterator[Model]:
    with pytest.MonkeyPatch.context() as patch, GatewayCluster(Atoll(home, patch), peers) as cluster:
        yield Model(cluster)
