"""What Helm makes of the chart's values, and which it refuses."""

import base64
import json
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.deploy.kubernetes import helm
from tests.support.documents import every_option, parse
from tools.apply.wishes import KINDS, read_spec

pytestmark = pytest.mark.outside

KEYS = {"clusterKey": "5a" * 32, "rootAccessKey": "root", "rootSecretKey": "secret of the root"}
GOOD = {"image": {"repository": "atoll", "tag": "1"}, "insecure": True, **KEYS}
EXISTING = dict.fromkeys(KEYS, "") | {"existingSecret": "mine"}


def rendered(home: Path, **values: Any) -> dict[str, Any]:
    """The objects by kind; of the two services, the headless one."""
    done = helm(home, GOOD | values, "template", "a")
    assert done.returncode == 0, done.stderr
    return {one["kind"]: one for one in yaml.safe_load_all(done.stdout) if one}


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"image": {"tag": ""}}, "image.repository and image.tag are needed"),
        ({"pods": 2}, "the restart of either stops the cluster"),
        ({"env": {"ATOLL_REPLICAS": 2}}, "fewer than 3 copies"),
        ({"pods": 0}, "pods"),
        ({"replicas": 3}, "replicas"),
        ({"disks": {"count": 0}}, "count"),
        ({"disks": {"size": "100GB"}}, "size"),
        ({"disks": {"existingClaim": "mine"}}, "name your claims disk-1-a-atoll-0"),
        ({"podLabels": {"app.kubernetes.io/name": "mine"}}, "the chart sets this label"),
        ({"extraVolumes": [{"name": "tmp"}]}, "choose another name"),
        (EXISTING | {"providers": {"p": {"secret": "x"}}}, "providers.p.secret: with existingSecret"),
        ({"insecure": False}, "exactly one of tls.auto"),
        ({"tls": {"auto": True}}, "exactly one of tls.auto"),
        ({"clusterKey": ""}, "makes no random keys"),
        ({"clusterKey": "5a"}, "64 hex digits"),
        ({"existingSecret": "mine"}, "existingSecret excludes"),
        (EXISTING | {"keys": {"k": {"user": "u", "secret": "x" * 8}}}, "keys.k.secret: with existingSecret"),
        ({"keys": {"k": {"user": "u", "secret": 12345678}}}, "put it in quotes"),
        ({"keys": {"k": {"user": "u"}}}, "keys.k needs a user, and one of secret"),
        ({"buckets": {"Photos": {}}}, "buckets.Photos"),
        ({"buckets": ["photos"]}, "buckets"),
        ({"env": {"ATOLL_API_PORT": 80}}, "the chart decides"),
        ({"ingress": {"enabled": True}}, "needs ingress.s3Host"),
        ({"ingress": {"enabled": True, "s3Host": "a", "apiHost": "a"}}, "different names"),
        ({"insecure": False, "tls": {"auto": True}, "serviceMonitor": {"enabled": True}}, "tlsConfig"),
    ],
)
def test_wrong_values_are_refused_with_the_cause(tmp_path: Path, values: dict[str, Any], cause: str) -> None:
    done = helm(tmp_path, GOOD | values, "template", "a")
    assert done.returncode and cause in done.stderr


@pytest.mark.parametrize("tls", [{}, {"auto": True}, {"secretName": "certificate"}])
def test_the_pods_line_and_variables_are_those_of_atoll(tmp_path: Path, tls: dict[str, Any]) -> None:
    ingress = {"enabled": True, "apiHost": "files.example.org", "secretName": "outer"}
    found = rendered(
        tmp_path, tls=tls, insecure=not tls, ingress=ingress, env={"ATOLL_JSON_LIMIT": 2_000_000}
    )
    (container,) = found["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    parse(container["args"])
    told = {one["name"]: one.get("value") for one in container["env"]}
    assert {"--" + name.removeprefix("ATOLL_").lower().replace("_", "-") for name in told} <= every_option()
    assert (told["ATOLL_JSON_LIMIT"], told["ATOLL_PUBLIC_URL"]) == ("2000000", "https://files.example.org")
    assert container["readinessProbe"]["httpGet"]["scheme"] == ("HTTPS" if tls else "HTTP")


def test_tables_become_the_file_and_their_secrets_entries_of_the_secret(tmp_path: Path) -> None:
    tags = {"tags": {"a b": 'ü "<&>"\n\\'}}
    loki = {
        "quota": 200 * 10**9,
        "public": False,
        "lock": {"mode": "governance", "days": 30},
        "tagging": tags,
    }
    key = {"user": "u", "write": ["loki", "a.example.org"]}
    buckets = {"loki": loki, "a.example.org": {}}
    found = rendered(tmp_path, buckets=buckets, keys={"k@x+y": key | {"secret": "of the key"}})
    file = tomllib.loads(found["ConfigMap"]["data"]["apply.toml"])
    entry = file["keys"]["k@x+y"].pop("secret-file").removeprefix("/secrets/")
    assert file == {"buckets": buckets, "keys": {"k@x+y": key}}
    assert type(file["buckets"]["loki"]["quota"]) is int
    assert base64.b64decode(found.pop("Secret")["data"][entry]) == b"of the key"
    assert not [
        secret for secret in ("of the key", *KEYS.values()) if secret != "root" and secret in str(found)
    ]


def test_the_same_values_give_the_same_objects_and_no_hooks(tmp_path: Path) -> None:
    first = rendered(tmp_path)
    assert first == rendered(tmp_path) and "helm.sh/hook" not in str(first)
    assert "Secret" not in rendered(tmp_path, **EXISTING)
    assert helm(tmp_path, GOOD, "lint", "--strict").returncode == 0


def test_the_service_monitor_selects_the_headless_service_and_has_a_key(tmp_path: Path) -> None:
    found = rendered(tmp_path, **EXISTING, serviceMonitor={"enabled": True, "endpoint": {"interval": "15s"}})
    spec, service = found["ServiceMonitor"]["spec"], found["Service"]
    (endpoint,) = spec["endpoints"]
    assert spec["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    assert (endpoint["port"], endpoint["interval"]) == (service["spec"]["ports"][0]["name"], "15s")
    assert endpoint["basicAuth"]["password"] == {"name": "mine", "key": "root-secret-key"}


@pytest.mark.parametrize(
    ("value", "has_key"),
    [
        *(
            (value, True)
            for value in (False, "false", "No", "off", "0", "", {"configMapKeyRef": {"key": "a"}})
        ),
        *((value, False) for value in (True, "True", "yes", 1)),
    ],
)
def test_the_service_monitor_has_a_key_unless_metrics_are_public(
    tmp_path: Path, value: Any, has_key: bool
) -> None:
    found = rendered(tmp_path, serviceMonitor={"enabled": True}, env={"ATOLL_METRICS_PUBLIC": value})
    assert ("basicAuth" in found["ServiceMonitor"]["spec"]["endpoints"][0]) is has_key


@pytest.mark.parametrize(("env", "host"), [({}, "127.0.0.1"), ({"ATOLL_HOST": "::"}, "[::1]")])
def test_commands_in_a_pod_ask_where_the_peer_listens(tmp_path: Path, env: dict[str, str], host: str) -> None:
    (container,) = rendered(tmp_path, env=env)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "ATOLL_ENDPOINT", "value": f"http://{host}:7401"} in container["env"]


def test_apply_reads_every_table_and_a_change_of_each_restarts_the_pods(tmp_path: Path) -> None:
    home = "arn:aws:s3:::homes/${aws:username}/*"
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": home}]}
    rules = [{"group": "staff", "tenant": "team", "policies": ["home"]}]
    tables: dict[str, Any] = {
        "tenants": {"team": {}},
        "policies": {"home": {"tenant": "team", "text": policy}},
        "groups": {"staff": {"tenant": "team", "policies": ["home"]}},
        "users": {"ann": {"tenant": "team", "groups": ["staff"]}},
        "providers": {"id": {"issuer": "https://id.example.org", "secret": "of the client", "rules": rules}},
        "buckets": {"homes": {"tenant": "team"}},
        "keys": {"ann-key": {"user": "ann", "secret": "of the key"}},
    }
    found = rendered(tmp_path, **tables)
    for name, secret in found.pop("Secret")["data"].items():
        (tmp_path / name).write_bytes(base64.b64decode(secret))
    file = tmp_path / "apply.toml"
    file.write_text(found["ConfigMap"]["data"]["apply.toml"].replace("/secrets", str(tmp_path)))
    wishes = {one.kind: one for one in read_spec(file).entries}
    assert wishes.keys() == KINDS.keys() and json.loads(wishes["policies"].values["text"]) == policy
    assert wishes["providers"].secret == "of the client" and "of the client" not in str(found)
    for table in tables:
        without = rendered(tmp_path, **tables | {table: {}})
        assert without["StatefulSet"]["spec"]["template"] != found["StatefulSet"]["spec"]["template"]


def test_settings_of_the_pod_join_those_of_the_chart(tmp_path: Path) -> None:
    volume, mount = {"name": "ca", "configMap": {"name": "ca"}}, {"name": "ca", "mountPath": "/ca"}
    plain = {
        "priorityClassName": "high",
        "serviceAccountName": "a",
        "topologySpreadConstraints": [{"maxSkew": 1}],
    }
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    spec = rendered(
        tmp_path,
        **plain,
        pods=1,
        disks={"existingClaim": "mine"},
        podLabels={"team": "web"},
        affinity={"podAntiAffinity": {required: [{"topologyKey": "rack"}]}},
        extraVolumes=[volume],
        extraVolumeMounts=[mount],
    )["StatefulSet"]["spec"]
    labels, pod = spec["template"]["metadata"]["labels"], spec["template"]["spec"]
    assert (spec["selector"]["matchLabels"] | {"team": "web"}).items() <= labels.items()
    assert plain.items() <= pod.items() and "volumeClaimTemplates" not in spec
    assert pod["volumes"][-2:] == [volume, {"name": "disk-1", "persistentVolumeClaim": {"claimName": "mine"}}]
    assert mount in pod["containers"][0]["volumeMounts"]
    apart = [rule["topologyKey"] for rule in pod["affinity"]["podAntiAffinity"][required]]
    assert apart == ["rack", "kubernetes.io/hostname"]
