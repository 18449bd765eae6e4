"""The eight laws hold across features: the model test of `tests/support/model`."""

import os
import time

import pytest

from peer.gateway.api.routes import ROUTES
from peer.gateway.dav.server import HANDLERS
from peer.gateway.s3.routes import BUCKET, OBJECT, READS
from tests import FIXTURES
from tests.support.effort import SEED, only, seconds
from tests.support.model import routes
from tests.support.model.machine import FEATURES, model_in
from tests.support.model.steps import STEPS
from tools.clikit.audience import Audience

_TEXTS = (FIXTURES / "model-stories.txt").read_text().strip().split("\n\n")
STORIES = {title.removeprefix("# "): lines for title, *lines in map(str.splitlines, _TEXTS)}
ON_THREE_PEERS = STORIES.pop("a coded file is read while one of three peers is dead")
COSTLY = ["cuts", "lag"]
"""Features that found a new cluster every few steps."""


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    with model_in(tmp_path_factory.mktemp("model")) as model:
        yield model


@pytest.mark.parametrize("title", STORIES)
def test_a_story(model, title):
    model.replay(STORIES[title])
    assert model.story == STORIES[title], "a step was not possible"


def test_a_story_on_three_peers(tmp_path):
    with model_in(tmp_path, peers=3) as model:
        model.replay(ON_THREE_PEERS)
        assert model.story == ON_THREE_PEERS, "a step was not possible"


def test_every_step_is_in_a_story():
    """Seeds do not count, because each new step changes what they draw."""
    assert {line.split()[0] for story in (*STORIES.values(), ON_THREE_PEERS) for line in story} == set(STEPS)


@pytest.mark.parametrize("seed", only(range(6), range(6, 30)))
def test_a_fixed_seed(model, seed):
    """Goal: the first six together have every feature that is not costly."""
    model.explore(seed, [name for name in FEATURES if name not in COSTLY][seed::6] if seed < 6 else ())
    assert len(model.story) > 20


@pytest.mark.slow
@pytest.mark.parametrize("feature", [name for name in FEATURES if name != "webdav"])
def test_webdav_with_each_other_feature(model, feature):
    model.explore(100 + FEATURES.index(feature), ["webdav", feature])


@pytest.mark.slow
@pytest.mark.parametrize("feature", COSTLY)
def test_a_costly_feature(model, feature):
    model.explore(200, [feature])


@pytest.mark.slow
def test_three_peers_of_which_one_dies(tmp_path):
    with model_in(tmp_path, peers=3) as model:
        for seed in range(3):
            model.explore(seed)
        assert model.taken["gateway_dies"]


@pytest.mark.slow
@pytest.mark.parametrize("when", ["first", "racing"])
def test_both_folders_change_while_the_peer_of_their_move_dies(tmp_path, when):
    story = ["versioning one ann"]
    for change in ("put_old", "put_new", "delete_old", "delete_new"):
        story += [
            "put one apple/xenon ann api chunked",
            f"move_meanwhile one apple/ ann one {change} {when} dies",
        ]
    with model_in(tmp_path, peers=3) as model:
        model.replay(story)
        assert model.story == story


@pytest.mark.slow
def test_a_broken_law_is_found_and_its_story_shrunk(model, monkeypatch):
    """Goal: the negative control. Here commands keep silent about who will see the files that they store."""
    monkeypatch.setattr(Audience, "stores", lambda *_, **__: None)
    with pytest.raises(AssertionError, match="openness") as failure:
        for seed in range(50):
            model.explore(seed, ["links"])
    story = str(failure.value).rpartition("\n\n")[2].splitlines()
    assert len(story) <= 5 and story[-1].startswith(("put ", "copy ", "move", "sync "))


@pytest.mark.soak
@pytest.mark.parametrize("peers", [1, 3])
def test_fresh_seeds(tmp_path, peers, record_property):
    first = seed = SEED
    end_s = time.monotonic() + seconds(10, 1800)
    with model_in(tmp_path, peers) as model:
        while time.monotonic() < end_s:
            model.explore(seed, os.environ.get("MODEL_FEATURES", "").split())
            seed += 1
    record_property("seeds", f"{first} to {seed - 1}, with {model.taken.total()} steps")


def test_every_route_that_changes_something_has_a_step_or_a_reason():
    served = [
        f"{method} {path}".replace("/v1/buckets/{bucket}", "~") for path in ROUTES for method in ROUTES[path]
    ]
    for kind, table in (("bucket", BUCKET), ("object", OBJECT)):
        served += [" ".join([one.method, kind, *sorted(one.needs)]) for one in table]
    served += [f"{method} dav" for method in HANDLERS if method != "PROPFIND"]
    listed = ",".join([*routes.STEPS_OF.values(), *routes.WITHOUT_STEP.values()]).split(",")
    assert sorted(map(str.strip, listed)) == sorted(one for one in served if not one.startswith(READS))
    assert routes.STEPS_OF.keys() <= STEPS.keys()
