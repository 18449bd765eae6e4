"""Goal: a field of the schema reaches the record, the answer, the client and the command line."""

import dataclasses
import inspect
import json
from collections.abc import Callable
from typing import Any

import click
import msgspec
import pytest

from atoll.client import Client, GroupInfo, KeyInfo, TenantInfo, UserInfo
from atoll.client.methods.people import AccountOperations
from peer.identity.accounts import records, schema
from tools.cli.admin import tenants, users

ANN = records.User(b"u", "ann", "", "", "a hash", "user", b"t", 1)


def in_client(fields: tuple[str, ...]) -> set[str]:
    return {one for name in fields for one in (("max_bytes", "max_objects") if name == "limits" else (name,))}


@pytest.mark.parametrize(
    ("answer", "info"),
    [
        (schema.User, UserInfo),
        (schema.Tenant, TenantInfo),
        (schema.IssuedKey, KeyInfo),
        (schema.Group, GroupInfo),
    ],
)
def test_the_client_reads_each_field_of_an_answer(answer: type[msgspec.Struct], info: Any) -> None:
    for_the_web_ui = {"used", "earlier_tenant", "invited"}
    assert in_client(answer.__struct_fields__) - for_the_web_ui == {
        one.name for one in dataclasses.fields(info)
    }


@pytest.mark.parametrize(
    ("fields", "method"),
    [
        (schema.USER_FIELDS, Client.create_user),
        (schema.USER_FIELDS, Client.change_user),
        (schema.TENANT_FIELDS, Client.create_tenant),
        (schema.TENANT_FIELDS, Client.change_tenant),
    ],
)
def test_the_client_sends_each_field(fields: tuple[str, ...], method: Callable[..., Any]) -> None:
    make = getattr(AccountOperations, method.__name__).make
    sent = make(None, "ann", **dict.fromkeys(in_client(fields), ["x"])).request.body  # noqa: RUF024
    assert json.loads(sent).keys() - {"name"} == set(fields)


@pytest.mark.parametrize(
    ("command", "method"),
    [
        (users.create, Client.create_user),
        (users.set_, Client.change_user),
        (tenants.create, Client.create_tenant),
        (tenants.set_, Client.change_tenant),
    ],
)
def test_the_client_takes_each_option_that_a_command_passes_on(
    command: click.Command, method: Callable[..., Any]
) -> None:
    assert command.callback is not None
    passed = {one.name for one in command.params if one.expose_value}
    passed -= inspect.signature(command.callback).parameters.keys()
    assert passed and passed <= inspect.signature(method).parameters.keys()


def test_a_field_outside_the_array_is_stored_unless_it_is_empty() -> None:
    """Goal: it reads back equal, so that setting it again writes nothing, and fields of newer versions stay."""
    newer = ANN._replace(more={"newer": 0})
    changed = records.updated(newer, {"phone": "123", "groups": ("staff",), "confined": False})
    assert (changed.phone, changed.more) == ("123", {"newer": 0, "groups": ["staff"]})
    assert records.decode(records.User, records.encode(changed)) == changed
    assert records.updated(changed, {"phone": "", "groups": ()}) == newer


def test_an_answer_never_has_the_hash_of_a_password() -> None:
    assert schema.shown(schema.User, ANN, tenant="t", signed_in=None, password=True).password is True
    with pytest.raises(msgspec.ValidationError):
        schema.shown(schema.User, ANN, tenant="t", signed_in=None)
