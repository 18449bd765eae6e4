"""Parses an identity provider's entry into the fields of its API route, except the secret."""

from typing import Any, Final

from atoll.base.documents import as_list
from atoll.base.pem import read_certificates
from atoll.errors import Invalid
from tools.apply.tables import Table, as_flag, as_text, error_context, suggestion, type_name
from tools.cli.admin.policy_files import names_in

_TEXTS: Final = ("issuer", "client-id", "label", "name-claim", "groups-claim")
_LISTS: Final = ("audiences", "scopes")
_RULE_KEYS: Final = ("group", "subject", "tenant", "role", "policies")
KEYS: Final = (*_TEXTS, *_LISTS, "local", "ca-file", "rules", "secret-file", "secret-env")
FIELDS: Final = (*(key.replace("-", "_") for key in (*_TEXTS, *_LISTS)), "local", "ca", "rules")


def parse_provider(table: Table) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for key, value in table.values.items():
        with error_context(key):
            if key in _TEXTS:
                fields[key.replace("-", "_")] = as_text(value)
            elif key in _LISTS:
                fields[key] = [as_text(item) for item in as_list(value)]
            elif key == "local":
                fields[key] = as_flag(value)
            elif key == "rules":
                fields[key] = [_rule(item) for item in as_list(value)]
            elif key == "ca-file":
                fields["ca"] = "" if value is False else read_certificates(table.path(key))
    if not fields.get("issuer"):
        raise Invalid('a provider needs its issuer, as in issuer = "https://id.example.org"')
    return fields


def _rule(given: Any) -> dict[str, Any]:
    if not isinstance(given, dict):
        raise Invalid(f'give tables as in [{{ group = "staff", tenant = "team" }}], not {type_name(given)}')
    rule: dict[str, Any] = {}
    for key, value in given.items():
        if key not in _RULE_KEYS:
            raise Invalid(f"{key} is unknown; {suggestion(key, _RULE_KEYS)}")
        texts = [as_text(item) for item in (as_list(value) if key == "policies" else [value])]
        if not all(text.strip(" ,") for text in texts):  # it would widen the rule
            raise Invalid(f"{key} is empty; give a name, or leave it out")
        rule[key] = names_in(texts) if key == "policies" else texts[0]
    return rule
