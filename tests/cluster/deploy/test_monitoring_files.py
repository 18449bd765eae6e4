"""The dashboard, the alerts and the example configuration agree with the metrics of a live peer and with the documents."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from peer.gateway.api.context import OPERATIONS
from peer.gateway.metrics import backups
from peer.gateway.metrics.cluster import FLAGS, PARTITIONS, STATES, VERDICTS
from peer.gateway.metrics.healing import HINTS
from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.deploy.containers import program
from tests.support.deploy.kubernetes import helm
from tests.support.documents import anchors
from tests.support.waiting import wait_until

DASHBOARD = ROOT / "deploy" / "grafana" / "atoll.json"
ALERTS = ROOT / "deploy" / "prometheus" / "alerts.yaml"
EXAMPLE = ROOT / "deploy" / "prometheus" / "prometheus.yaml"

WIDTH = 24
SELECTOR = re.compile(r"\b((?:atoll|process)_[a-z_]+)(?:\{([^}]*)\})?")
MATCHER = re.compile(r'([a-z_]+)(=~|!=|!~|=)"([^"]*)"')
OUTSIDE = {"job", "instance", "peer_name"}
"""Labels that Prometheus adds, and the one of a machine's page."""
VALUES: dict[tuple[str, str], tuple[str, ...]] = {
    ("atoll_gossip_members", "state"): STATES,
    ("atoll_ring_partitions", "state"): PARTITIONS,
    ("atoll_cluster_verdict", "verdict"): VERDICTS,
    ("atoll_backup_state", "state"): backups.STATES,
    ("atoll_peer_flag", "flag"): FLAGS,
    ("atoll_hints_total", "event"): HINTS,
    ("atoll_http_requests_total", "operation"): tuple(OPERATIONS),
    ("atoll_http_request_duration_seconds_bucket", "operation"): tuple(OPERATIONS),
}
"""All values that these labels can have: an expression with another value would never match."""
LABELS = {
    "atoll_cluster_conditions": {"kind", "code"},
    "atoll_http_requests_total": {"api", "operation", "code"},
    "atoll_backup_state": {"backup", "state"},
    "atoll_backup_behind_seconds": {"backup"},
    "atoll_backup_away": {"backup"},
    "atoll_coding_space_bytes": {"space"},
    "atoll_coding_survived_losses": {"of"},
}
"""The labels of families that may have no sample yet."""
LATER = (
    "atoll_cluster_conditions",
    "atoll_http_requests_total",
    "atoll_tls_",
    "atoll_coding_",
    "atoll_backup_",
    "atoll_database_disk_",
)
"""Families that appear only with a condition, an answer with a status, a certificate, a code, a backup or `--rows`."""


@pytest.fixture(scope="module")
def page(cluster: ClusterWorld) -> list[Metric]:
    """The metrics of a live peer."""
    wait_until(
        lambda: b"atoll_worker_queue_items{" in cluster.call("GET", "/metrics").body, "the workers run"
    )
    answer = cluster.call("GET", "/metrics")
    assert answer.status == 200
    return list(text_string_to_metric_families(answer.body.decode()))


@pytest.fixture(scope="module")
def told(page: list[Metric]) -> dict[str, set[str]]:
    """The names of all samples that a live peer may export, each with its labels."""
    found: dict[str, set[str]] = {name: set(labels) for name, labels in LABELS.items()}
    for family in page:
        names = {"counter": ["_total"], "histogram": ["_bucket", "_sum", "_count"]}.get(family.type, [""])
        for suffix in names:
            found.setdefault(family.name + suffix, set())
        for sample in family.samples:
            found.setdefault(sample.name, set()).update(sample.labels)
    return found


def rules() -> list[dict[str, Any]]:
    document = yaml.safe_load(ALERTS.read_text())
    return [rule for group in document["groups"] for rule in group["rules"]]


def panels() -> list[dict[str, Any]]:
    return list(json.loads(DASHBOARD.read_text())["panels"])


def expressions() -> Iterator[tuple[str, str]]:
    """Yield (title, expression) for every alert, panel, variable and annotation."""
    for rule in rules():
        yield rule["alert"], rule["expr"]
    for panel in panels():
        for target in panel.get("targets", ()):
            yield panel["title"], target["expr"]
    dashboard = json.loads(DASHBOARD.read_text())
    for variable in dashboard["templating"]["list"]:
        yield variable["name"], variable["query"]
    for annotation in dashboard["annotations"]["list"]:
        yield annotation["name"], annotation["expr"]


def test_a_peer_exports_every_metric_that_alerts_and_panels_read(told: dict[str, set[str]]) -> None:
    """Goal: a live peer exports every metric that alerts and panels read, with the labels and values that they select by."""
    seen = set()
    for where, expression in expressions():
        for name, matchers in SELECTOR.findall(expression):
            assert name in told, f"{where}: no peer tells {name}"
            seen.add(name)
            for label, operator, value in MATCHER.findall(matchers):
                assert label in told[name] | OUTSIDE, f"{where}: {name} has no label {label}"
                known = VALUES.get((name, label))
                if known is not None:
                    matches = [one for one in known if re.fullmatch(value, one)]
                    assert matches, f"{where}: {label} of {name} is never {operator} {value}"
    assert len(seen) > 40


def chosen(sample: Sample, matchers: str) -> bool:
    """Whether a selector with these matchers selects the sample."""
    for label, operator, value in MATCHER.findall(matchers):
        told = sample.labels.get(label, "")
        matches = re.fullmatch(value, told) is not None if "~" in operator else told == value
        if label not in OUTSIDE and matches == operator.startswith("!"):
            return False
    return True


def test_selectors_match_a_sample_before_any_event_has_happened(page: list[Metric]) -> None:
    """Goal: each selector, except those of LATER, matches a sample of a peer to which nothing has happened yet. If a
    counter appeared only with its first event, Prometheus would see no increase and the alert would stay silent."""
    samples = [sample for family in page for sample in family.samples]
    for where, expression in expressions():
        for name, matchers in SELECTOR.findall(expression):
            taken = (sample for sample in samples if sample.name == name and chosen(sample, matchers))
            assert name.startswith(LATER) or any(taken), f"{where}: {name}{{{matchers}}} has no sample"


def test_groupings_and_legends_use_only_existing_labels(told: dict[str, set[str]]) -> None:
    """Goal: expressions group by, and legends show, only labels that the samples have."""
    for where, expression in expressions():
        labels = set().union(*(told[name] for name, _ in SELECTOR.findall(expression)), OUTSIDE)
        for names in re.findall(r"\b(?:by|on) \(([a-z_, ]*)\)", expression):
            assert set(names.split(", ")) <= labels, f"{where}: {names}"
    for panel in panels():
        for target in panel.get("targets", ()):
            shown = set(re.findall(r"{{([a-z_]+)}}", target["legendFormat"]))
            names = [name for name, _ in SELECTOR.findall(target["expr"])]
            assert shown <= set().union(*(told[name] for name in names), OUTSIDE), panel["title"]


def test_alerts_say_what_to_do() -> None:
    """Goal: each alert has a severity, a summary, a description, and a link to an existing section of a document."""
    names = [rule["alert"] for rule in rules()]
    assert len(names) == len(set(names)) > 20
    for rule in rules():
        assert set(rule) <= {"alert", "expr", "for", "labels", "annotations"}, rule
        assert re.fullmatch(r"Atoll[A-Z][A-Za-z]+", rule["alert"])
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert re.fullmatch(r"\d+[smhd]", rule.get("for", "0s"))
        notes = rule["annotations"]
        assert set(notes) == {"summary", "description", "runbook"} and all(notes.values())
        path, _, fragment = notes["runbook"].partition("#")
        assert fragment in anchors(ROOT / path), f"{rule['alert']}: {notes['runbook']}"


def test_alerts_are_documented() -> None:
    """Goal: the table in docs/internals/metrics.md lists every alert with its severity and its section."""
    text = (ROOT / "docs" / "internals" / "metrics.md").read_text()
    told = re.findall(r"^\| `(Atoll\w+)` \| (\w+) \|.*\]\(\.\./([a-z.#-]+)\) \|$", text, re.MULTILINE)
    known = [
        (rule["alert"], rule["labels"]["severity"], rule["annotations"]["runbook"].removeprefix("docs/"))
        for rule in rules()
    ]
    assert told == known


def test_dashboard_panels_are_complete_and_do_not_overlap() -> None:
    """Goal: the dashboard is valid Grafana JSON: unique ids, panels that fit the page without overlap, and a data source, a
    unit and queries for each panel."""
    dashboard = json.loads(DASHBOARD.read_text())
    assert dashboard["uid"] == "atoll" and dashboard["schemaVersion"] >= 36
    variables = {variable["name"] for variable in dashboard["templating"]["list"]}
    assert variables == {"datasource", "job", "instance"}
    found = panels()
    assert len({panel["id"] for panel in found}) == len(found)
    taken: set[tuple[int, int]] = set()
    for panel in found:
        place = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(place["x"], place["x"] + place["w"])
            for y in range(place["y"], place["y"] + place["h"])
        }
        assert not cells & taken and all(0 <= x < WIDTH for x, _ in cells), panel["title"]
        taken |= cells
        if panel["type"] == "row":
            continue
        assert panel["type"] in ("timeseries", "stat") and panel["targets"] and panel["title"]
        assert panel["datasource"] == {"type": "prometheus", "uid": "${datasource}"}
        assert panel["fieldConfig"]["defaults"]["unit"]
        letters = [target["refId"] for target in panel["targets"]]
        assert len(set(letters)) == len(letters)
        for target in panel["targets"]:
            assert set(re.findall(r"\$([a-z_]+)", target["expr"])) <= {*variables, "__rate_interval"}
            assert target["expr"].count("(") == target["expr"].count(")")
    titles = [panel["title"] for panel in found if panel["type"] != "row"]
    assert len(titles) > 30


def test_the_example_configuration_matches_the_rules_and_job_name() -> None:
    """Goal: the example scrapes /metrics with a bearer token, loads the rules beside it, and no expression works only with
    one name of the job."""
    example = yaml.safe_load(EXAMPLE.read_text())
    (job,) = example["scrape_configs"]
    assert job["metrics_path"] == "/metrics" and job["authorization"]["type"] == "Bearer"
    assert all((EXAMPLE.parent / name).is_file() for name in example["rule_files"])
    named = {value for _, expression in expressions() for value in re.findall(r'job="(\w+)"', expression)}
    assert not named
    assert {job["scheme"] for job in example["scrape_configs"]} == {"https"}, "it sends the root key"


@pytest.mark.outside
def test_promtool_accepts_the_rules_and_the_example(tmp_path: Path) -> None:
    """Goal: `promtool` accepts the rules and the example."""
    promtool = shutil.which("promtool") or program("promtool")
    for file in (ALERTS, EXAMPLE):
        shutil.copy(file, tmp_path / file.name)
    (tmp_path / "atoll.key").write_text("ACCESS:SECRET\n")
    (tmp_path / "ca.pem").touch()
    done = subprocess.run(
        [promtool, "check", "config", EXAMPLE.name], cwd=tmp_path, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stdout + done.stderr


DEGRADED = {
    'atoll_cluster_verdict{verdict="degraded"}': "1+0x40",
    "atoll_ring_tolerated_failures{}": "0+0x40",
    'atoll_ring_partitions{state="unavailable"}': "0+0x40",
}
STEADY = "1+0x40"
WAITING = {'atoll_coder_waiting_bytes{form="copies"}': "5000+0x40"}
CODED = 'atoll_worker_items_total{worker="coder"}'


def conditions(kind: str, *codes: str) -> dict[str, str]:
    return {f'atoll_cluster_conditions{{kind="{kind}",code="{code}"}}': STEADY for code in codes}


def puts(coded: int, copies: int) -> dict[str, str]:
    counts = {"coded_puts": coded, "puts_as_copies": copies}
    return {
        f'atoll_chunk_events_total{{event="{event}"}}': f"0+{count}x40" for event, count in counts.items()
    }


def backup(state: str, behind_s: str) -> dict[str, str]:
    return {
        f'atoll_backup_state{{backup="a",state="{state}"}}': STEADY,
        'atoll_backup_behind_seconds{backup="a"}': behind_s,
    }


def certificate(peer: str, left_days: float, lifetime_days: float) -> dict[str, str]:
    days = {"expiry_timestamp": left_days + 3 / 24, "lifetime": lifetime_days}
    return {
        f'atoll_tls_certificate_{name}_seconds{{peer_name="{peer}"}}': f"{value * 86_400:.0f}+0x40"
        for name, value in days.items()
    }


def database_disk(used: str) -> dict[str, str]:
    return {f'atoll_database_disk_used_ratio{{path="/ssd",peer_name="{peer}"}}': used for peer in "ab"}


FULL = {'atoll_peer_flag{flag="full",peer_name="a"}': STEADY}
RECODING = DEGRADED | conditions("reason", "fragments_moving", "chunks_moving")
BUILD = "atoll_build_info{}"
DOWN = {"up{}": "0+0x40"}
STRAINED = {
    "process_start_time_seconds{}": "0+300x40",
    "process_open_fds{}": "9+0x40",
    "process_max_fds{}": "10+0x40",
}
STORIES: list[tuple[dict[str, str], list[str]]] = [
    (RECODING | WAITING | {CODED: "0+9x40"}, []),
    (RECODING | WAITING | {CODED: "9+0x40"}, ["AtollCodingStalled"]),
    (
        RECODING | conditions("reason", "peer_down") | conditions("warning", "no_failures_tolerated"),
        ["AtollDegraded", "AtollNoFailureTolerated"],
    ),
    (DEGRADED | conditions("reason", "chunks_moving"), ["AtollDegraded", "AtollNoFailureTolerated"]),
    (database_disk("0.5+0x40"), []),
    (database_disk("0.5+0.001x40"), ["AtollDatabaseDiskFillsUp"]),
    (database_disk("0.9+0x40"), ["AtollDatabaseDiskFillsUp"]),
    (database_disk(STEADY) | FULL, ["AtollDatabaseDiskFull", "AtollDatabaseDiskFillsUp"]),
    (database_disk("0.5+0x40") | FULL, ["AtollDiskFull"]),
    ({BUILD: STEADY, "up{}": STEADY}, []),
    ({BUILD: "1+0x3"} | DOWN, ["AtollPeerDown"]),
    ({BUILD: STEADY} | STRAINED, ["AtollRestarts", "AtollFewDescriptors"]),
    (STRAINED, []),  # of another program
    (puts(100, 1), []),
    (puts(0, 0), []),
    (puts(50, 50), ["AtollStoredAsCopies"]),
    (conditions("warning", "link_lossy"), ["AtollLinkBroken"]),
    (conditions("warning", "cannot_restart"), ["AtollCannotRestart"]),
    (conditions("warning", "codec_slow"), ["AtollCodecSlow"]),
    (backup("complete", "3+0x40"), []),
    (backup("copying", "0+300x40"), []),
    (backup("late", "900+300x40"), ["AtollBackupLate"]),
    (backup("failing", "86400+300x40"), ["AtollBackupFailing", "AtollBackupStale"]),
    (backup("failing", "86400+300x40") | {'atoll_backup_away{backup="a"}': STEADY}, []),
    ({'atoll_backup_behind_seconds{backup="a"}': "3+0x10"}, ["AtollBackupRemoved"]),
    (conditions("reason", "restore_stopped"), ["AtollRestoreStopped"]),
    (conditions("warning", "backup_held", "backup_damaged"), ["AtollBackupDamaged", "AtollBackupHeld"]),
    (certificate("a", 10, 30) | certificate("b", 15, 90), []),
    (certificate("a", 7, 30), ["AtollCertificate"]),
    (certificate("a", 13, 90), ["AtollCertificate"]),
    (
        certificate("a", 10, 30) | {'atoll_tls_certificate_unusable{peer_name="a"}': STEADY},
        ["AtollCertificate"],
    ),
]
"""Series with a sample every five minutes, and the alerts that fire after three hours."""


def job_of_chart(home: Path, release: str) -> str:
    """Prometheus' operator names a job after the service that it scrapes, which is the headless one."""
    values = {"image": {"repository": "atoll", "tag": "1"}, "insecure": True, "existingSecret": "keys"}
    services = yaml.safe_load_all(
        helm(home, values, "template", release, "--show-only=templates/services.yaml").stdout
    )
    return next(service["metadata"]["name"] for service in services if "clusterIP" in service["spec"])


@pytest.mark.outside
@pytest.mark.parametrize("job", ["atoll", "chart:atoll", "chart:files", "chart:atoll-2", "storage"])
def test_each_story_raises_exactly_its_alerts_whatever_the_job(tmp_path: Path, job: str) -> None:
    never_answered = DOWN, [] if job == "storage" else ["AtollPeerDown"]
    if job.startswith("chart:"):
        job = job_of_chart(tmp_path, job.removeprefix("chart:"))
    promtool = shutil.which("promtool") or program("promtool")
    tests = [
        {
            "interval": "5m",
            "input_series": [
                {"series": name.replace("{", f'{{job="{job}",'), "values": values}
                for name, values in series.items()
            ],
            "promql_expr_test": [
                {
                    "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                    "eval_time": "3h",
                    "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in firing],
                }
            ],
        }
        for series, firing in [*STORIES, never_answered]
    ]
    story = tmp_path / "stories.yaml"
    story.write_text(
        yaml.safe_dump({"rule_files": [str(ALERTS)], "evaluation_interval": "5m", "tests": tests})
    )
    done = subprocess.run(
        [promtool, "test", "rules", str(story)], capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.outside
def test_the_tile_failing_shows_0_unless_requests_of_clients_fail(tmp_path: Path) -> None:
    """Goal: health checks do not count, and the tile is empty only if no peer is scraped."""
    (query,) = (expression for title, expression in expressions() if title == "Failing")
    query = query.replace("$job", "atoll").replace("$__rate_interval", "5m")

    def case(share: float | None, *requests: tuple[str, int, int]) -> dict[str, Any]:
        """`requests`: the operation, the status, and how many there are in a minute."""
        series = {
            f'atoll_http_requests_total{{job="atoll",operation="{operation}",code="{code}"}}': f"0+{count}x10"
            for operation, code, count in requests
        }
        if share is not None:
            series['atoll_build_info{job="atoll"}'] = STEADY
        samples = [] if share is None else [{"labels": "{}", "value": share}]
        return {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "promql_expr_test": [{"expr": query, "eval_time": "10m", "exp_samples": samples}],
        }

    tests = [
        case(None),
        case(0),
        case(0, ("get", 200, 60)),
        case(0, ("get", 200, 60), ("health", 503, 60)),
        case(0, ("get", 200, 0), ("get", 500, 0)),
        case(0.25, ("get", 200, 180), ("get", 500, 60), ("health", 200, 600)),
    ]
    file = tmp_path / "tile.yaml"
    file.write_text(yaml.safe_dump({"tests": tests}))
    promtool = shutil.which("promtool") or program("promtool")
    done = subprocess.run([promtool, "test", "rules", file], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
