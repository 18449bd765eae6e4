"""Goal: every write of both clients is right under "answer lost, state changed, retry" (ONCE-1). It does not undo the
other client's change, makes nothing twice, and either succeeds or says that its outcome is unknown.

Method: a relay in front of a real peer passes the write on, lets another client change the state, and drops the answer.
"""

import itertools
import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from atoll.base.etag import etag_of
from atoll.client import AsyncClient, Client, NotFound, UnknownOutcome
from atoll.client.content import parts
from peer.identity.accounts.sealing import fingerprint_of
from peer.services.clusterkey.sealed import fingerprints
from peer.storage.datadir import read_cluster_keys
from tests.support.api.losing_relay import Relay, losing_relay
from tests.support.api.webhook_world import Hook
from tests.support.client.adapter import BlockingAsyncClient
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.effort import only
from tests.support.waiting import wait_until

READS = """access_keys audit backups bucket bucket_setting buckets cluster epochs events exists faults get health history
lifecycle list list_page log lookup members node nodes notifications open ready ring same_bytes shares stat tags targets
check_access_key damaged groups made_with_access_key moves policies preview_move providers sign_in_providers
tenant tenants trace uploads usage user users versions views workers"""
NO_REQUESTS = "close from_profile on_trouble send"
UNKNOWN = object()
"""The result of a write that has raised UnknownOutcome."""
PASSWORD = "correct horse battery"
BOTH = pytest.mark.parametrize("kind", [Client, BlockingAsyncClient], ids=["blocking", "async"])
covered: dict[str, tuple[str, ...]] = {}
_numbers = itertools.count()


def writes(*methods: str) -> Callable[[Any], Any]:
    """Declare the methods whose answers a test loses. The fixtures check that it does."""

    def declare(test: Any) -> Any:
        covered[test.__name__] = methods
        return test

    return declare


def test_every_method_of_the_clients_is_a_read_or_has_a_test_here() -> None:
    public = {name for kind in (Client, AsyncClient) for name in dir(kind) if not name.startswith("_")}
    assert public == {*READS.split(), *NO_REQUESTS.split(), *itertools.chain(*covered.values())}


@dataclass
class ClientPair:
    """`client` goes through the relay, `other` does not. `name` is free for buckets, accounts and targets."""

    client: Any
    other: Client
    relay: Relay
    name: str = field(default_factory=lambda: f"retried-{next(_numbers)}")
    tried: set[str] = field(default_factory=set)

    def lose(
        self, method: str, *arguments: Any, then: Callable[[], object] = lambda: None, nth: int = 1, **options: Any
    ) -> Any:  # fmt: skip
        """Call a method, and lose the answer to its `nth` write after `then` has run. Returns its result, or UNKNOWN."""
        count = itertools.count(1)
        self.relay.wanted = lambda verb, path: (
            verb not in ("GET", "HEAD") and path != "/v1/console" and next(count) == nth
        )
        self.relay.meanwhile, self.relay.lost = then, []
        self.tried.add(method)
        try:
            result = getattr(self.client, method)(*arguments, **options)
        except UnknownOutcome:
            result = UNKNOWN
        assert self.relay.lost and (self.relay.lost[0] < 300 or method == "break_peer"), self.relay.lost
        return result

    def bucket(self, *, versions: bool = False) -> str:
        self.other.create_bucket(self.name, shards=1)
        if versions:
            self.other.set_versioning(self.name, enabled=True)
        return self.name

    def puts(self, key: str, content: bytes) -> Callable[[], object]:
        return lambda: self.other.put(self.name, key, content)

    def content(self) -> dict[str, bytes]:
        keys = [one.key for one in self.other.list_page(self.name).objects]
        return {key: self.other.get(self.name, key).read() for key in keys}


def _stage(
    request: pytest.FixtureRequest, kind: Any, world: ClusterWorld, relay: Relay
) -> Iterator[ClientPair]:
    access, secret = world.credentials
    with (
        kind(relay.url, access_key=access, secret_key=secret, pin=True, patience_s=PATIENCE_S) as client,
        world.client(0, pin=True) as other,
    ):
        stage = ClientPair(client, other, relay)
        failed = request.session.testsfailed
        yield stage
    assert request.session.testsfailed > failed or stage.tried == set(covered[request.function.__name__])


@pytest.fixture(params=only([Client], [BlockingAsyncClient]), ids=["blocking", "async"])
def kind(request: pytest.FixtureRequest) -> Any:
    """Both clients run the same operations, so CI has only a few tests of the asynchronous one (BOTH)."""
    return request.param


@pytest.fixture(scope="module")
def relay(cluster: ClusterWorld) -> Iterator[Relay]:
    with losing_relay(cluster) as found:
        yield found


@pytest.fixture
def s(request: pytest.FixtureRequest, kind: Any, cluster: ClusterWorld, relay: Relay) -> Iterator[ClientPair]:
    yield from _stage(request, kind, cluster, relay)


# objects: peers recognize the retry


@writes("put", "delete", "delete_many")
@pytest.mark.parametrize("versions", [False, True], ids=["plain", "versions"])
def test_puts_and_deletes_succeed_and_leave_what_was_stored_since(s: ClientPair, versions: bool) -> None:
    box = s.bucket(versions=versions)
    assert s.lose("put", box, "k", b"mine", then=s.puts("k", b"1")).size == 4
    assert s.content() == {"k": b"1"}
    assert s.lose("delete", box, "k", then=s.puts("k", b"2")) is not UNKNOWN
    assert s.content() == {"k": b"2"}
    assert [one.error for one in s.lose("delete_many", box, ["k"], then=s.puts("k", b"3"))] == [None]
    assert s.content() == {"k": b"3"}
    assert s.lose("put", box, "k", b"mine", then=lambda: s.other.delete(box, "k")).size == 4
    assert s.content() == {}
    assert len(list(s.other.versions(box))) == (8 if versions else 0)


@writes("put", "delete", "copy")
def test_writes_with_a_condition_have_an_unknown_outcome(s: ClientPair) -> None:
    box = s.bucket()
    assert s.lose("put", box, "k", b"x", if_none_match="*", then=lambda: s.other.delete(box, "k")) is UNKNOWN
    assert s.content() == {}
    etag = s.other.put(box, "k", b"x").etag
    assert s.lose("delete", box, "k", if_match=etag, then=s.puts("k", b"x")) is UNKNOWN
    assert (
        s.lose("copy", box, "k", box, "c", if_none_match="*", then=lambda: s.other.delete(box, "c"))
        is UNKNOWN
    )
    assert s.content() == {"k": b"x"}


@writes("delete", "delete_many")
def test_removing_a_version_spares_the_next_one_with_its_id(s: ClientPair) -> None:
    """Goal: the id "null" is used again, so a retry must not remove the version that has it by then."""
    box = s.bucket(versions=True)
    s.other.set_versioning(box, enabled=False)
    s.other.put(box, "k", b"1")
    assert s.lose("delete", box, "k", version="null", then=s.puts("k", b"2")) is UNKNOWN
    assert s.content() == {"k": b"2"}
    assert s.lose("delete_many", box, [("k", "null")], then=s.puts("k", b"3")) is UNKNOWN
    assert s.content() == {"k": b"3"}
    s.other.set_versioning(box, enabled=True)
    version = s.other.put(box, "k", b"4").version
    assert s.lose("delete", box, "k", version=version, then=s.puts("k", b"5")).version == version
    assert s.content() == {"k": b"5"}


@writes("restore_step")
@pytest.mark.parametrize("kind", [Client])
def test_a_restore_adds_nothing_twice(s: ClientPair) -> None:
    box = s.bucket(versions=True)
    s.other.put(box, "k", b"newer")
    state = {"modified_us": 1, "etag": etag_of(b"then")}
    entry = {"area": box, "key": "k", "version": "0" * 31 + "1", "state": state, "size": 4, "current": True}
    answer = s.lose("restore_step", "version", [entry], content=lambda: iter([b"then"]))
    assert answer[0].outcome == "there" and s.content() == {"k": b"then"}
    assert len(list(s.other.versions(box))) == 3


@writes("rewind_page")
def test_a_rewind_leaves_what_was_stored_since_and_adds_nothing_twice(s: ClientPair) -> None:
    box = s.bucket(versions=True)
    for key in "ab":
        s.other.put(box, key, b"then")
    to = datetime.now(UTC)
    for key in "ab":
        s.other.put(box, key, b"later")
    s.lose("rewind_page", box, to, as_of=s.other.rewind_page(box, to).as_of, then=s.puts("b", b"theirs"))
    assert s.content() == {"a": b"then", "b": b"theirs"}
    assert len(list(s.other.versions(box))) == 7


@writes("start_move", "stop_move")
def test_a_folder_is_moved_once(s: ClientPair) -> None:
    box = s.bucket()
    s.other.put(box, "a/k", b"1")

    def refill() -> None:
        wait_until(lambda: s.other.moves()[-1].state == "done", "the move ends")
        s.other.put(box, "a/k", b"2")

    move = s.lose("start_move", box, {"a/": "b/"}, replace=True, then=refill)
    assert s.lose("stop_move", move.id) is None
    assert move.state == "done" and s.content() == {"a/k": b"2", "b/k": b"1"}


@writes("copy", "move")
def test_copies_and_moves_leave_a_new_target_and_a_new_source(s: ClientPair) -> None:
    box = s.bucket()
    s.other.put(box, "a", b"1")
    assert s.lose("copy", box, "a", box, "b", then=s.puts("b", b"22")) is not UNKNOWN
    assert s.content() == {"a": b"1", "b": b"22"}
    assert s.lose("move", box, "a", box, "c", then=s.puts("a", b"333")).size == 1
    assert s.content() == {"a": b"333", "b": b"22", "c": b"1"}
    assert s.lose("move", box, "c", box, "d", then=lambda: s.other.delete(box, "d")) is UNKNOWN
    assert s.content() == {"a": b"333", "b": b"22"}


@BOTH
@writes("put", "abort_upload")
def test_an_upload_in_parts_makes_its_object_once(s: ClientPair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the same for each of its requests: begin, two parts, complete. Only an upload without parts may be left."""
    monkeypatch.setattr(parts, "SIZES", ((2, 1000),))
    monkeypatch.setattr(parts, "PARTS_FROM_BYTES", 1000)
    box, body = s.bucket(versions=True), bytes(2000)

    def abort() -> None:
        s.other.abort_upload(box, "k", s.other.uploads(box)[0].upload)

    assert s.lose("put", box, "k", body, parts=1, nth=1).size == 2000
    (empty,) = s.other.uploads(box)
    assert s.lose("abort_upload", box, "k", empty.upload, then=s.puts("k", b"1")) is None
    assert s.content() == {"k": b"1"}
    told: list[str] = []
    s.client.on_trouble(told.append)
    assert s.lose("put", box, "k", body, parts=1, nth=2, then=abort).size == 2000
    assert told[-1].endswith("beginning a new upload")
    assert s.lose("put", box, "k", body, parts=1, nth=4, then=s.puts("k", b"2")).size == 2000
    assert s.content() == {"k": b"2"} and len(list(s.other.versions(box))) == 5 and not s.other.uploads(box)


# settings: done if the client can read so, otherwise unknown


def _setting(
    s: ClientPair, method: str, read: Callable[[], object], *place: Any, mine: Any, theirs: Any
) -> None:
    """`mine` and `theirs`: the keyword arguments of two changes of the setting that `read` returns."""
    change = getattr(s.other, method)
    change(*place, **theirs)
    wanted = read()
    assert s.lose(method, *place, **mine, then=lambda: change(*place, **theirs)) is UNKNOWN, method
    assert read() == wanted, method
    assert s.lose(method, *place, **mine) is not UNKNOWN, method
    assert read() != wanted, method


@BOTH
@writes("set_tags")
def test_tags_are_not_set_again(s: ClientPair) -> None:
    box = s.bucket()
    s.other.put(box, "k", b"1")
    mine, theirs = {"tags": {"a": "1"}}, {"tags": {"a": "1", "b": "2"}}
    _setting(s, "set_tags", lambda: s.other.tags(box, "k"), box, "k", mine=mine, theirs=theirs)
    assert s.lose("set_tags", box, "k", {"old": "yes"}, then=s.puts("k", b"2")) is UNKNOWN
    assert s.other.tags(box, "k") == {}


@writes("rename_bucket", "change_bucket", "set_versioning", "set_lock")
def test_properties_of_a_bucket_are_not_set_again(s: ClientPair) -> None:
    box = s.bucket()
    for method, mine, theirs in (
        ("rename_bucket", {"title": ""}, {"title": "theirs"}),
        ("change_bucket", {"max_bytes": 0}, {"max_bytes": 5000}),
        ("set_versioning", {"enabled": True}, {"enabled": False}),
        ("set_lock", {}, {"mode": "governance", "days": 1}),
    ):
        _setting(s, method, lambda: s.other.bucket(box), box, mine=mine, theirs=theirs)


@writes("set_lifecycle", "set_notifications")
def test_rules_of_a_bucket_are_not_set_again(s: ClientPair) -> None:
    box = s.bucket()
    s.other.set_lifecycle(box, {"rules": [{"expire": {"days": 1}}]})
    mine, theirs = {"rules": s.other.lifecycle(box)}, {"rules": {"rules": [{"expire": {"days": 400}}]}}
    _setting(s, "set_lifecycle", lambda: s.other.lifecycle(box), box, mine=mine, theirs=theirs)
    assert s.lose("set_lifecycle", box, None, then=lambda: s.other.set_lifecycle(box, **theirs)) is UNKNOWN
    assert s.other.lifecycle(box) and s.lose("set_lifecycle", box, None) is None
    with Hook() as hook:
        s.other.create_target(box, hook.url, local=True)
        rule = {"target": box, "events": ["s3:ObjectCreated:*"]}
        mine, theirs = {"rules": s.other.set_notifications(box, {"rules": [rule]})}, {"rules": {"rules": []}}
        _setting(s, "set_notifications", lambda: s.other.notifications(box), box, mine=mine, theirs=theirs)
        s.other.set_notifications(box, **theirs)
        s.other.delete_target(box)


@writes("set_bucket_setting")
def test_a_setting_of_a_bucket_is_not_set_again(s: ClientPair) -> None:
    box = s.bucket()
    mine, theirs = {"value": {"tags": {"a": "1"}}}, {"value": {"tags": {"a": "1", "b": "2"}}}
    read = lambda: s.other.bucket_setting(box, "tagging")  # noqa: E731
    _setting(s, "set_bucket_setting", read, box, "tagging", mine=mine, theirs=theirs)


@writes("change_user", "change_tenant")
def test_accounts_that_were_disabled_meanwhile_stay_disabled(s: ClientPair) -> None:
    s.other.create_tenant(s.name)
    s.other.create_user(s.name, tenant=s.name)
    mine, theirs = {"state": "active", "max_objects": 5}, {"state": "disabled", "max_objects": 0}
    _setting(s, "change_user", lambda: s.other.user(s.name), s.name, mine=mine, theirs=theirs)
    _setting(s, "change_tenant", lambda: s.other.tenant(s.name), s.name, mine=mine, theirs=theirs)


@writes("set_policy", "delete_policy", "set_group", "delete_group")
def test_policies_and_groups_are_not_set_or_deleted_again(s: ClientPair) -> None:
    allow, deny = (
        {"text": f'{{"Statement": {{"Effect": "{effect}", "Action": "s3:*", "Resource": "*"}}}}'}
        for effect in ("Allow", "Deny")
    )
    for what, read, mine, theirs in (
        ("policy", s.other.policies, allow, deny),
        ("group", s.other.groups, {"policies": ["readwrite", "backup"]}, {"policies": []}),
    ):
        _setting(s, f"set_{what}", read, s.name, mine=mine, theirs=theirs)
        again = partial(getattr(s.other, f"set_{what}"), s.name, **theirs)
        assert s.lose(f"delete_{what}", s.name, then=again) is UNKNOWN
        assert s.name in [one.name for one in read()]
        assert s.lose(f"delete_{what}", s.name) is None


@writes("set_provider", "delete_provider")
def test_providers_are_not_set_or_deleted_again(s: ClientPair) -> None:
    put = partial(s.other.set_provider, s.name, issuer="https://id.invalid", audiences=["theirs"])
    assert (
        s.lose("set_provider", s.name, issuer="https://id.invalid", audiences=["mine"], then=put) is UNKNOWN
    )
    assert s.lose("delete_provider", s.name, then=put) is UNKNOWN
    assert [one["audiences"] for one in s.other.providers()] == [["theirs"]]
    assert s.lose("delete_provider", s.name) is None


# names that can be used again


@writes("create_bucket", "delete_bucket")
def test_a_bucket_is_not_made_or_deleted_again(s: ClientPair) -> None:
    assert s.lose("create_bucket", s.name, shards=1, then=lambda: s.other.delete_bucket(s.name)) is True
    with pytest.raises(NotFound):
        s.other.bucket(s.name)
    assert s.lose("create_bucket", s.name, shards=1) is True
    assert s.lose("delete_bucket", s.name, then=s.bucket) is UNKNOWN
    assert s.other.bucket(s.name) and s.lose("delete_bucket", s.name) is None


@writes("create_user", "delete_user", "create_tenant", "delete_tenant", "create_target", "delete_target")
def test_accounts_and_targets_are_not_made_or_deleted_again(s: ClientPair) -> None:
    with Hook() as hook:
        for what, more in (
            ("user", {"reuse_name": True}),
            ("tenant", {}),
            ("target", {"url": hook.url, "local": True}),
        ):
            _is_not_made_or_deleted_again(s, what, more)


def _is_not_made_or_deleted_again(s: ClientPair, what: str, more: dict[str, Any]) -> None:
    create, delete, every = (
        getattr(s.other, name) for name in (f"create_{what}", f"delete_{what}", f"{what}s")
    )
    assert s.lose(f"create_{what}", s.name, **more, then=lambda: delete(s.name)) is UNKNOWN
    assert s.name not in [one.name for one in every()]
    create(s.name, **more)
    assert s.lose(f"delete_{what}", s.name, then=lambda: create(s.name, **more)) is UNKNOWN
    assert s.name in [one.name for one in every()]
    assert s.lose(f"delete_{what}", s.name) is None


# things with a new id each time


@writes("create_bucket_key")
def test_a_key_for_a_bucket_is_not_made_twice(s: ClientPair) -> None:
    bucket = s.bucket()
    assert s.lose("create_bucket_key", bucket) is UNKNOWN
    keys = s.other.access_keys(everybody=True)
    assert sum(grant.bucket == bucket for key in keys for grant in key.grants or ()) == 1


@writes("create_access_key", "revoke_access_key", "make_sign_in_link")
def test_keys_are_made_once_and_revoked_for_sure(s: ClientPair) -> None:
    s.other.create_user(s.name)
    assert s.lose("create_access_key", user=s.name) is UNKNOWN
    (key,) = s.other.access_keys(user=s.name)
    assert (
        s.lose("revoke_access_key", key.access_key, then=lambda: s.other.create_access_key(user=s.name))
        is None
    )
    (theirs,) = s.other.access_keys(user=s.name)
    assert theirs.access_key != key.access_key
    assert (
        s.lose("make_sign_in_link", s.name, then=lambda: s.other.change_user(s.name, end_sessions=True))
        is UNKNOWN
    )


@writes("give_access_key", "note_applied")
def test_a_given_key_is_found_again_and_undoes_no_later_change(s: ClientPair) -> None:
    s.other.create_user(s.name)
    assert s.lose("give_access_key", s.name, "first secret", user=s.name).key.access_key == s.name
    give = {"user": s.name, "replace": True}
    theirs = partial(s.other.give_access_key, s.name, "their secret", **give)
    assert s.lose("give_access_key", s.name, "second secret", **give, then=theirs) is UNKNOWN
    assert theirs().changed == ()
    assert s.lose("note_applied", s.name, {s.name: "1"}) == [s.name]


@writes("share", "announce_moves", "revoke_share")
def test_links_are_made_once_and_revoked_for_sure(s: ClientPair) -> None:
    box = s.bucket()
    assert s.lose("share", box, prefix="mine/") is UNKNOWN
    (link,) = (one for one in s.other.shares() if one.bucket == box)
    assert [one["id"] for one in s.lose("announce_moves", box, {"mine/": "ours/"}, "plan")] == [link.id]
    assert s.lose("revoke_share", link.id, then=lambda: s.other.share(box, prefix="theirs/")) is None
    (link,) = (one for one in s.other.shares() if one.bucket == box)
    assert link.prefix == "theirs/"
    s.other.revoke_share(link.id)


@writes("share_with")
def test_a_share_with_people_is_not_made_again(s: ClientPair) -> None:
    box = s.bucket()
    s.other.create_user(f"of-{box}")
    assert s.lose("share_with", box, prefix="", user=f"of-{box}") is UNKNOWN
    (share,) = (one for one in s.other.shares(people=True) if one.bucket == box)
    s.other.revoke_share(share.id)


@writes("set_backup", "check_backup", "remove_backup")
def test_a_backup_is_not_added_or_removed_again(s: ClientPair, tmp_path: Path) -> None:
    wish = {"to": str(tmp_path), "plain": True, "buckets": [s.bucket()]}
    try:
        assert s.lose("set_backup", s.name, **wish, then=lambda: s.other.remove_backup(s.name)) is UNKNOWN
        assert not s.other.backups()
        s.other.set_backup(s.name, **wish)
        assert s.lose("check_backup", s.name).raw["check"]
        assert s.lose("remove_backup", s.name, then=lambda: s.other.set_backup(s.name, **wish)) is UNKNOWN
        assert s.lose("remove_backup", s.name) is None
    finally:
        for one in s.other.backups():
            s.other.remove_backup(one.name)


@writes("test_target")
def test_a_test_event_is_sent_once(s: ClientPair) -> None:
    with Hook() as hook:
        s.other.create_target(s.name, hook.url, local=True)
        assert s.lose("test_target", s.name) is UNKNOWN and len(hook.got) == 1
        s.other.delete_target(s.name)


@writes("set_user_password", "sign_in", "sign_out")
def test_a_new_password_and_a_new_session_stay_valid(s: ClientPair, cluster: ClusterWorld) -> None:
    """Goal: also a sign-in succeeds after a lost answer; nobody has the token of its first session."""
    s.other.create_user(s.name)
    theirs = lambda: s.other.set_user_password(s.name, PASSWORD)  # noqa: E731
    assert s.lose("set_user_password", s.name, f"not {PASSWORD}", then=theirs) is UNKNOWN
    assert s.lose("sign_in", s.name, PASSWORD) is not UNKNOWN
    assert s.lose("sign_out") is None
    key = s.other.create_access_key(user=s.name)
    with (
        Client(cluster.api_url(0), pin=True, patience_s=PATIENCE_S) as user,
        type(s.client)(
            s.relay.url, access_key=key.access_key, secret_key=key.secret_key, pin=True
        ) as s.client,
    ):
        assert s.lose("sign_out", everywhere=True, then=lambda: user.sign_in(s.name, PASSWORD)) is UNKNOWN
        assert user.buckets() == []


@writes("sign_in_by_link")
def test_a_code_that_works_once_is_not_sent_again(s: ClientPair) -> None:
    s.other.create_user(s.name)
    code = s.other.make_sign_in_link(s.name).url.rpartition("/")[2]
    assert s.lose("sign_in_by_link", code, "") is UNKNOWN


@writes("break_peer")
def test_a_fault_is_not_asked_for_again(s: ClientPair) -> None:
    """Method: the shared cluster refuses faults. Only a retry would learn that."""
    assert s.lose("break_peer", "kill", "nobody") is UNKNOWN


# the cluster, which has to be one that no other test uses


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[ClusterWorld, Relay]]:
    folder = tmp_path_factory.mktemp("retries")
    (folder / "master").write_text(secrets.token_hex(32))
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(folder / "master")}
    with ClusterWorld(folder, 2, replicas=2, environment=environment) as world, losing_relay(world) as found:
        yield world, found


@pytest.fixture
def c(request: pytest.FixtureRequest, kind: Any, own: tuple[ClusterWorld, Relay]) -> Iterator[ClientPair]:
    yield from _stage(request, kind, *own)


@writes("encryption", "encrypt_bucket", "rotate_master", "upgrade_ring")
def test_what_cannot_be_undone_is_sent_again_and_the_switch_for_encryption_is_not(c: ClientPair) -> None:
    box = c.bucket()
    _setting(
        c,
        "encryption",
        lambda: c.other.encryption()["new_buckets"],
        mine={"new_buckets": False},
        theirs={"new_buckets": True},
    )
    assert c.lose("encrypt_bucket", box, then=c.puts("k", b"1")).encrypted
    assert c.lose("rotate_master", then=c.puts("l", b"2")) == 0
    assert c.lose("upgrade_ring") is not UNKNOWN
    assert c.content() == {"k": b"1", "l": b"2"}


@writes("rotate_cluster_key")
def test_a_replacement_of_the_cluster_key_is_sent_again(
    c: ClientPair, own: tuple[ClusterWorld, Relay]
) -> None:
    wait_until(lambda: c.other.ring()["epoch"]["kind"] == "final", "the second peer has joined")
    new = secrets.token_hex(32)
    for file in (own[0].place(peer).directory / "cluster.key" for peer in range(2)):
        file.write_text(f"{new}\n{file.read_text()}")
    assert c.lose("rotate_cluster_key")["next"] is None
    assert fingerprints(read_cluster_keys(file)) == [fingerprint_of(bytes.fromhex(new))]


@writes("set_root_key", "switch_root_key_off")
def test_a_change_of_the_root_key_is_not_sent_again(c: ClientPair, own: tuple[ClusterWorld, Relay]) -> None:
    world = own[0]
    c.other.create_user(c.name, password="a long password", role="operator")
    with Client(world.api_url(), patience_s=PATIENCE_S) as operator:
        operator.sign_in(c.name, "a long password")
        for method, *keys in (("set_root_key", "another", "another-secret"), ("switch_root_key_off",)):
            try:
                assert c.lose(method, *keys) is UNKNOWN
            finally:
                operator.set_root_key(*world.credentials)


@pytest.mark.slow
@writes("command_workers", "change_node", "set_replicas", "set_code", "abort_change")
def test_changes_of_the_cluster_are_not_made_again(c: ClientPair) -> None:
    def scrubs() -> set[str]:
        return {one["state"] for one in c.other.workers()["workers"] if one["worker"] == "scrub"}

    def settled() -> dict[str, Any]:
        wait_until(lambda: c.other.ring()["epoch"]["kind"] != "joint", "the change of the ring ends")
        return c.other.ring()

    assert (
        c.lose("command_workers", "resume", "scrub", then=lambda: c.other.command_workers("pause")) is UNKNOWN
    )
    wait_until(lambda: scrubs() == {"paused"}, "the peers report the pause")

    c.other.command_workers("resume")
    assert (
        c.lose("set_replicas", 1, then=lambda: settled() and c.other.set_replicas(2) and settled()) is UNKNOWN
    )
    assert settled()["replicas"] == 2
    assert c.lose("set_code", "off") is UNKNOWN

    def theirs() -> None:
        settled()
        c.other.change_node("peer-2", "set", {"zone": "theirs"})
        settled()

    assert c.lose("change_node", "peer-2", "set", {"zone": "mine"}, then=theirs) is UNKNOWN
    assert settled() and c.other.node("peer-2").raw["zone"] == "theirs"
    c.other.set_replicas(1)
    settled()
    c.other.command_workers("pause")  # so that the next change stays under way
    c.other.set_replicas(2)
    assert c.lose("abort_change", then=lambda: c.other.set_replicas(2)) is UNKNOWN
    assert c.other.ring()["epoch"]["kind"] == "joint"
    c.other.command_workers("resume")
    assert settled()["replicas"] == 2
