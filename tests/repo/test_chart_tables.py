"""The Helm chart against `atoll apply`, without Helm."""

from __future__ import annotations

import json

import yaml

from tests import ROOT
from tools.cli.apply.wishes import KINDS

CHART = ROOT / "deploy" / "helm" / "atoll"


def test_the_chart_has_every_table_of_apply_and_knows_its_secret() -> None:
    helpers = (CHART / "templates" / "_helpers.tpl").read_text()
    tables = yaml.safe_load(helpers.partition('define "atoll.tables" -}}')[2].partition("{{")[0])
    assert tables == {
        name: "".join(key.removesuffix("-env") for key in kind.others if key.endswith("-env"))
        for name, kind in KINDS.items()
    }
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    schema = json.loads((CHART / "values.schema.json").read_text())
    assert KINDS.keys() <= values.keys() <= schema["properties"].keys()
