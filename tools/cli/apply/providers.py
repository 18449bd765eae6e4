"""The settings of a provider in the file of `atoll apply`: the fields of its route."""

from __future__ import annotations

from typing import Any, Final

from peer.base.documents import as_list
from peer.base.textfile import read_text
from peer.errors import Invalid
from tools.cli.admin.policy_files import names_in
from tools.cli.apply.tables import Table, about, called, flag_in, suggestion, text_in

_TEXTS: Final = ("issuer", "client-id", "label", "name-claim", "groups-claim")
_LISTS: Final = ("audiences", "scopes")
_OF_RULES: Final = ("group", "subject", "tenant", "role", "policies")
KEYS: Final = (*_TEXTS, *_LISTS, "local", "ca-file", "rules", "secret-file", "secret-env")
FIELDS: Final = (*(key.replace("-", "_") for key in (*_TEXTS, *_LISTS)), "local", "ca", "rules")


def provider_in(table: Table) -> dict[str, Any]:
    """The fields that an entry gives, without the secret."""
    found: dict[str, Any] = {}
    for key, value in table.values.items():
        with about(key):
            if key in _TEXTS:
                found[key.replace("-", "_")] = text_in(value)
            elif key in _LISTS:
                found[key] = [text_in(one) for one in as_list(value)]
            elif key == "local":
                found[key] = flag_in(value)
            elif key == "rules":
                found[key] = [_rule(one) for one in as_list(value)]
            elif key == "ca-file":
                try:
                    found["ca"] = "" if value is False else read_text(table.path(key))
                except OSError as problem:
                    raise Invalid(f"{problem.filename} cannot be read: {problem.strerror}") from None
    if not found.get("issuer"):
        raise Invalid('a provider needs its issuer, as in issuer = "https://id.example.org"')
    return found


def _rule(given: Any) -> dict[str, Any]:
    if not isinstance(given, dict):
        raise Invalid(f'give tables as in [{{ group = "staff", tenant = "team" }}], not {called(given)}')
    rule: dict[str, Any] = {}
    for key, value in given.items():
        if key not in _OF_RULES:
            raise Invalid(f"{key} is unknown; {suggestion(key, _OF_RULES)}")
        texts = [text_in(one) for one in (as_list(value) if key == "policies" else [value])]
        if not all(text.strip(" ,") for text in texts):  # it would widen the rule
            raise Invalid(f"{key} is empty; give a name, or leave it out")
        rule[key] = names_in(texts) if key == "policies" else texts[0]
    return rule
