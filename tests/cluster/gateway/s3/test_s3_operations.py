"""The tables of S3's operations and members in docs/internals/s3.md, held against botocore's model and a live peer."""

import json
import secrets
from pathlib import Path

from tests.support.api.webhook_world import Hook
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.inside import SimS3
from tests.support.s3.members import ABSENT, EXCEPTIONS, MODEL, covers, members, treatments
from tests.support.s3.operations import PAGE, by_state, smallest_request, table, written
from tests.support.s3.tour import TARGET, tour
from tests.support.s3.witness import Witness
from tests.support.s3.world import boto


def test_the_page_says_what_the_router_does() -> None:
    """Goal: the table lists each operation of S3 with the answer that the router gives."""
    page = PAGE.read_text()
    assert page == written(page), "run: python -m tests.support.s3.operations"
    work, unset, missing = table().splitlines()[4:7]
    assert " PutObject," in work and " GetBucketLogging" in unset and "PutBucketReplication" in missing


def test_an_operation_that_atoll_lacks_is_never_taken_for_another() -> None:
    """Goal: each gets 501, also the reads, which ignore parameters that they do not know."""
    with SimS3() as port:
        port.ask("PUT", "/box")
        port.ask("PUT", "/box/a")
        statuses = {}
        for name in by_state()["no"]:
            method, path, asked = smallest_request(MODEL["operations"][name], MODEL["shapes"])
            if "{Bucket}" in path:
                target = path.replace("{Bucket}", "box").replace("{Key+}", "a")
                statuses[name] = port.ask(method, f"{target}?{'&'.join(f'{one}=1' for one in asked)}").status
    assert statuses and statuses == dict.fromkeys(statuses, 501)


def test_every_exception_names_members_of_the_model() -> None:
    """Goal: no row outlives its member, in any of the operations that it names."""
    known, stale = members(by_state()["yes"]), []
    for row in EXCEPTIONS:
        for how, names in row.names().items():
            for name in names:
                found = {member.operation for member in known if covers(how, name, member)}
                if not found or not found >= set(name.rpartition(":")[0].split(",")) - {""}:
                    stale.append(name)
    assert stale == []


def test_every_member_is_served_or_an_exception(tmp_path: Path) -> None:
    """Goal: a live peer serves exactly the members that are no exception, and refuses or accepts the others as the manual
    says. A member that a new botocore adds fails this until `s3_tour` shows it, or `s3_members` lists it."""
    key = tmp_path / "master"
    key.write_text(secrets.token_hex(32))
    encrypting = {"ATOLL_ENCRYPTION_KEY_FILE": str(key)}
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, environment=encrypting) as world, Hook() as hook:
        target = json.dumps({"name": TARGET, "url": hook.url, "local": True}).encode()
        assert world.call("POST", "/v1/targets", target).status == 201
        assert world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": true}').status == 200
        witness = Witness(boto(world, retries={"total_max_attempts": 1}))
        tour(witness)
    known = members(by_state()["yes"])
    excepted = treatments(known)
    wrong = [f"{one}: not served" for one in known if one not in witness.served and one not in excepted]
    wrong += [f"{one}: served, but an exception" for one in excepted if one in witness.served]
    wrong += [
        f"{one}: {witness.treated.get(one, 'never sent')}, but listed as {how}"
        for one, how in excepted.items()
        if how not in (ABSENT, witness.treated.get(one))
    ]
    assert not wrong, "\n".join(wrong)
