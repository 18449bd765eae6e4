"""Converts bucket settings between the JSON of `aws s3api` and that of the HTTP API. The peers check the values."""

from collections.abc import Mapping
from datetime import UTC, datetime, time
from typing import Any

from atoll.base.documents import read_each
from atoll.errors import Invalid

Json = Mapping[str, Any]

_CORS = {
    "ID": "id",
    "AllowedHeaders": "headers",
    "AllowedMethods": "methods",
    "AllowedOrigins": "origins",
    "ExposeHeaders": "exposed",
    "MaxAgeSeconds": "max_age_s",
}
_SIZES = {"ObjectSizeGreaterThan": "larger_than", "ObjectSizeLessThan": "smaller_than"}
_EXPIRATION = {"Days": "days", "Date": "date", "ExpiredObjectDeleteMarker": "markers"}
_PERIODS = {
    "NoncurrentVersionExpiration": ("expire_old", {"NoncurrentDays": "days", "NewerNoncurrentVersions": "keep"}),
    "AbortIncompleteMultipartUpload": ("abort_uploads", {"DaysAfterInitiation": "days"}),
}  # fmt: skip
_TRANSITIONS = ("Transitions", "NoncurrentVersionTransitions")


def cors_to_aws(cors: Json) -> Json:
    """The CORS rules of the API as `aws s3api get-bucket-cors` prints them."""
    rules = [{aws: rule[ours] for aws, ours in _CORS.items() if ours in rule} for rule in cors["rules"]]
    return {"CORSRules": rules}


def with_cors_key(given: Any) -> Any:
    """Put a bare list of CORS rules, as Amazon's console shows it, under the key that fits its field names."""
    if not isinstance(given, list):
        return given
    is_ours = any(isinstance(rule, dict) and "origins" in rule for rule in given)
    return {"rules" if is_ours else "CORSRules": given}


def cors_from_aws(given: Json) -> Json:
    """The CORS rules of `aws s3api put-bucket-cors` as the API takes them. Raises Invalid."""
    rules = _list_field(_check_fields(given, "the document", "CORSRules"), "CORSRules")
    return {"rules": read_each("rule", rules, _cors_rule)}


def _cors_rule(given: Any) -> Json:
    """Checks the types, too, because a peer's error would have the API's names."""
    rule = _rename_fields(given, "a rule", _CORS, "AllowedMethods", "AllowedOrigins")
    for name, value in given.items():
        if name == "MaxAgeSeconds":
            fits, form = (
                type(value) is int and 0 <= value <= 999_999_999,
                "a whole number from 0 to 999999999",
            )
        elif name == "ID":
            fits, form = type(value) is str, "a text"
        else:
            fits, form = type(value) is list and all(type(text) is str for text in value), "a list of texts"
        if not fits:
            raise Invalid(f"{name} is {form}, not {value!r:.80}", code="InvalidArgument")
    return rule


def lifecycle_from_aws(given: Json) -> Json:
    """The rules of `aws s3api put-bucket-lifecycle-configuration` as the API takes them. Raises Invalid."""
    # The size has no effect, because Atoll has no transitions.
    given = _check_fields(given, "the document", "Rules", "TransitionDefaultMinimumObjectSize")
    return {"rules": read_each("rule", _list_field(given, "Rules"), _lifecycle_rule)}


def _lifecycle_rule(given: Any) -> Json:
    given = _check_fields(
        given, "a rule", "ID", "Status", "Prefix", "Filter", "Expiration", *_PERIODS, *_TRANSITIONS
    )
    for name in _TRANSITIONS:
        if given.get(name):
            raise Invalid(
                f"Atoll has no {name}, as storage classes are only labels; remove them from the rule"
            )
    if given.get("Status") not in ("Enabled", "Disabled"):
        raise Invalid("a rule's Status is Enabled or Disabled")
    if "Filter" in given and "Prefix" in given:
        raise Invalid("a rule has a Filter or a Prefix, not both")
    expire = _rename_fields(given.get("Expiration", {}), "Expiration", _EXPIRATION)
    if "date" in expire:
        expire["date"] = _parse_day(expire["date"])
    rule = {
        "id": given.get("ID") or None,
        "enabled": given["Status"] == "Enabled",
        "filter": _conditions(given.get("Filter", {"Prefix": given.get("Prefix", "")})) or None,
        "expire_markers": expire.pop("markers", None),
        "expire": expire or None,
    }
    for aws, (ours, names) in _PERIODS.items():
        if aws in given:
            rule[ours] = _rename_fields(given[aws], aws, names)
    return {name: value for name, value in rule.items() if value is not None}


def _conditions(given: Any) -> Json:
    if isinstance(given, dict) and given.keys() == {"And"}:
        given = _check_fields(given["And"], "And", "Prefix", "Tags", *_SIZES)
    else:
        given = _check_fields(given, "a Filter without And", "Prefix", "Tag", *_SIZES)
    conditions = {ours: given[aws] for aws, ours in _SIZES.items() if aws in given}
    if given.get("Prefix", "") != "":
        conditions["prefix"] = given["Prefix"]
    for tag in [given["Tag"]] if "Tag" in given else _list_field({"Tags": [], **given}, "Tags"):
        key = _rename_fields(tag, "a Tag", {"Key": "key", "Value": "value"}, "Key", "Value")["key"]
        if not isinstance(key, str) or key in conditions.setdefault("tags", {}):
            raise Invalid("the tags of a Filter have different texts as their Key")
        conditions["tags"][key] = tag["Value"]
    return conditions


def _parse_day(given: Any) -> str:
    try:
        when = datetime.fromisoformat(given) if isinstance(given, str) else datetime.fromtimestamp(given, UTC)
        when = when.astimezone(UTC) if when.tzinfo else when
        if when.time() == time() and given is not False:
            return when.date().isoformat()
    except ValueError, TypeError, OverflowError, OSError:
        pass
    raise Invalid(f"Expiration.Date is at midnight UTC, as in 2027-01-31T00:00:00Z, not {str(given)[:80]}")


def _check_fields(given: Any, what: str, *names: str) -> Json:
    if not isinstance(given, dict):
        raise Invalid(f"{what} is an object, as in {{}}")
    if unknown := given.keys() - set(names):
        raise Invalid(f"{what} has no field {min(unknown)[:80]!r}; it takes {', '.join(names)}")
    if nulls := [name for name, value in given.items() if value is None]:  # the API would leave them out
        raise Invalid(f"{what}: {nulls[0]} must not be null")
    return given


def _rename_fields(given: Any, what: str, names: Mapping[str, str], *needed: str) -> dict[str, Any]:
    renamed = {names[name]: value for name, value in _check_fields(given, what, *names).items()}
    if missing := [name for name in needed if name not in given]:
        raise Invalid(f"{what} lacks {' and '.join(missing)}")
    return renamed


def _list_field(given: Json, name: str) -> list[Any]:
    if not isinstance(value := given.get(name), list):
        raise Invalid(f"give {name} as a list")
    return value
