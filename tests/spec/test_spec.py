"""Each model keeps its promises, breaks them without each of its rules, and reaches its interesting states."""

import re

import pytest

from tests import ROOT
from tests.support.spin import MODELS, Incomplete, Search, check, declared, plan_of

PLANS = {path.stem: plan_of(path.stem) for path in sorted(MODELS.glob("*.pml"))}


def case(*values: str, search: Search):
    name = " ".join([*values, *search.bounds.split()])
    return pytest.param(*values, search, id=name, marks=[pytest.mark.soak] if search.large else [])


HOLDS = [case(model, search=search) for model, plan in PLANS.items() for search in plan.holds]
CONTROLS = [
    case(model, rule, search=search)
    for model, plan in PLANS.items()
    for rule, search in plan.controls.items()
]
GOALS = [
    case(model, goal, search=search) for model, plan in PLANS.items() for goal, search in plan.goals.items()
]


@pytest.mark.parametrize(("model", "search"), HOLDS)
def test_no_run_breaks_a_promise(model, search, record_property):
    verdict = check(model, search)
    record_property("states", verdict.states)
    assert verdict.violated is None


@pytest.mark.parametrize(("model", "rule", "search"), CONTROLS)
def test_a_run_breaks_a_promise_without_the_rule(model, rule, search):
    assert check(model, search, without=rule).violated


@pytest.mark.parametrize(("model", "goal", "search"), GOALS)
def test_a_run_reaches_the_goal(model, goal, search):
    assert check(model, search, show=goal).violated


@pytest.mark.parametrize("model", PLANS)
def test_each_rule_and_goal_has_a_search_or_a_reason(model):
    plan = PLANS[model]
    assert sorted([*plan.controls, *plan.no_control]) == sorted(declared(model, "rule"))
    assert set(plan.goals) == declared(model, "goal")


@pytest.mark.parametrize("model", PLANS)
def test_controls_and_goals_have_bounds_that_hold_with_all_rules(model):
    """Otherwise their counterexamples might have another cause."""
    plan = PLANS[model]
    assert {*plan.controls.values(), *plan.goals.values()} <= set(plan.holds)


def test_the_source_has_each_label_that_a_model_cites():
    files = [*ROOT.glob("peer/**/*.py"), *ROOT.glob("ring/*.py")]
    defined = set(re.findall(r"(?m)^ *([A-Z]+-\d+)  ", "".join(path.read_text() for path in files)))
    models = "".join(path.read_text() for path in MODELS.glob("*.pml"))
    cited = {f"{name}-{number}" for name, number in re.findall(r"\b([A-Z]+)[-_](\d+)", models)}
    assert cited and cited <= defined


@pytest.mark.parametrize(
    ("limits", "cause"), [({"max_depth": 10}, "depth too small"), ({"max_memory_mib": 20}, "MEMLIM")]
)
def test_a_search_that_was_cut_short_has_no_verdict(limits, cause):
    with pytest.raises(Incomplete, match=cause):
        check("register", Search("COPIES SLOW_READS"), **limits)


def test_a_misspelt_bound_is_refused():
    """Spin would ignore it, and search a smaller model."""
    with pytest.raises(ValueError, match="PURG"):
        check("register", Search("PURG"))
