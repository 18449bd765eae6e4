"""Object lock: the default retention of a bucket, and the retention and legal hold of a version
(`peer.objects.versions.locks`)."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final

from aiohttp import web

from atoll.errors import Denied, Invalid
from peer.base.times import LAST_SECOND
from peer.gateway.s3.answers import time_of, xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.subresources.versions import version_of
from peer.gateway.s3.xml import Node, element, malformed
from peer.identity.access.actions import Action
from peer.identity.access.gate import Permit
from peer.objects import fields
from peer.objects.heads import Head
from peer.objects.versions.locks import COMPLIANCE, GOVERNANCE, MAX_DAYS, UNLOCKED, Default, Lock, need_locks
from peer.services.bucketsettings.table import Retention

ENABLED: Final = "x-amz-bucket-object-lock-enabled"
MODE, UNTIL, HOLD = (
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-object-lock-legal-hold",
)
BYPASS: Final = "x-amz-bypass-governance-retention"
HEADERS: Final = f"{MODE} {UNTIL} {HOLD}"
"""Headers with which a write can lock its object."""
_MODES: Final = {"GOVERNANCE": GOVERNANCE, "COMPLIANCE": COMPLIANCE}
_NAMES: Final = {mode: name for name, mode in _MODES.items()}


# --- buckets


def answer(default: Retention) -> web.Response:
    """GetObjectLockConfiguration."""
    rule = element(
        "Rule",
        element(
            "DefaultRetention",
            element("Mode", _NAMES.get(default.mode)),
            element("Days", default.days or None),
            element("Years", default.years or None),
        ),
    )
    enabled = element("ObjectLockEnabled", "Enabled")
    return xml_answer("ObjectLockConfiguration", enabled, *([rule] if default.mode else []))


async def read(call: S3Call) -> Retention:
    """PutObjectLockConfiguration. A request without a Rule removes the default retention."""
    root = await call.read_xml("ObjectLockConfiguration")
    root.only("ObjectLockEnabled", "Rule")
    if root.get("ObjectLockEnabled") != "Enabled":
        raise malformed("ObjectLockEnabled is Enabled")
    rule = root.one("Rule")
    return Retention() if rule is None else Retention(*_parse_default(rule))


def _parse_default(rule: Node) -> Default:
    rule.only("DefaultRetention")
    retention = rule.one("DefaultRetention")
    if retention is None:
        raise malformed("a Rule has a DefaultRetention")
    retention.only("Mode", "Days", "Years")
    mode, days, years = _parse_mode(retention.need("Mode")), retention.get("Days"), retention.get("Years")
    if (days is None) == (years is None):
        raise malformed("DefaultRetention has either Days or Years")
    try:
        default = Default(mode, int(days or 0), int(years or 0))
    except ValueError:
        raise malformed("Days and Years are whole numbers") from None
    if not 0 < default.total_days <= MAX_DAYS:
        raise S3Error("InvalidRetentionPeriod")
    return default


def wants_object_lock(call: S3Call) -> bool:
    """Whether a CreateBucket request asks for object lock. Raises S3Error if its header is neither true nor false."""
    given = call.headers.get(ENABLED, "false").lower()
    if given not in ("true", "false"):
        raise bad_argument(ENABLED, given[:80])
    return given == "true"


# --- versions


async def get_retention(call: S3Call) -> web.StreamResponse:
    """GetObjectRetention, also of a retention that has ended. Raises S3Error (404) if the version has none."""
    lock = await _current_lock(call)
    if not lock.mode:
        raise S3Error("NoSuchObjectLockConfiguration")
    until = element("RetainUntilDate", time_of(lock.until_us))
    return xml_answer("Retention", element("Mode", _NAMES[lock.mode]), until)


async def put_retention(call: S3Call) -> web.StreamResponse:
    """PutObjectRetention. An empty Retention asks to remove the retention. A running retention can only be kept or
    extended in the same mode, unless the request bypasses governance (`may_bypass`). A legal hold stays."""
    root = await call.read_xml("Retention")
    root.only("Mode", "RetainUntilDate")
    mode, until = root.get("Mode"), root.get("RetainUntilDate")
    if (mode is None) != (until is None):
        raise malformed("a Retention has a Mode and a RetainUntilDate, or neither")
    requested = UNLOCKED if mode is None or until is None else Lock(_parse_mode(mode), _until_us(call, until))
    await call.authorize_storing(lock=requested)

    def change(lock: Lock) -> Lock:
        return requested._replace(held=lock.held)

    await call.objects.lock(
        call.bucket,
        call.key,
        change,
        version_of(call),
        bypass=await may_bypass(call, call.permit),
    )
    return web.Response()


async def get_hold(call: S3Call) -> web.StreamResponse:
    """GetObjectLegalHold. The status is OFF also if no hold was ever set."""
    lock = await _current_lock(call)
    return xml_answer("LegalHold", element("Status", "ON" if lock.held else "OFF"))


async def put_hold(call: S3Call) -> web.StreamResponse:
    """PutObjectLegalHold. Raises Denied if it would lift a hold, and the sender's access key may not unlock."""
    root = await call.read_xml("LegalHold")
    root.only("Status")
    held = _parse_hold(root.need("Status"))
    await call.authorize_storing(lock=Lock(held=held))
    may_not_lift = not await call.permit.allows(Action.LiftLegalHold)

    def change(lock: Lock) -> Lock:
        return lock._replace(held=held or (lock.held and may_not_lift))

    head = await call.objects.lock(call.bucket, call.key, change, version_of(call))
    if Lock.of(head.more).held != held:
        raise Denied(
            f"access key {call.principal.access_key} may not lift a legal hold; use a key without grants, or one that was"
            " created with --unlock"
        )
    return web.Response()


async def may_bypass(call: S3Call, permit: Permit) -> bool:
    """Whether the request asks to override a retention in governance mode, and may do so for the permit's version."""
    return asks_bypass(call) and await permit.may_bypass()


def asks_bypass(call: S3Call) -> bool:
    return call.headers.get(BYPASS, "").lower() == "true"


def requested_lock(call: S3Call) -> Lock:
    """Return the lock in the headers of a write; UNLOCKED if they have none. Raises S3Error for a malformed value, a
    date in the past, or only one of mode and date."""
    headers = call.headers
    mode, until, hold = headers.get(MODE), headers.get(UNTIL), headers.get(HOLD)
    if mode is None and until is None and hold is None:
        return UNLOCKED
    if (mode is None) != (until is None):
        raise S3Error(
            "InvalidArgument",
            f"{UNTIL} and {MODE} must both be supplied",
            ArgumentName=UNTIL if mode else MODE,
        )
    held = False if hold is None else _read_header(call, HOLD, lambda: _parse_hold(hold))
    if mode is None or until is None:
        return Lock(held=held)
    return Lock(_read_header(call, MODE, lambda: _parse_mode(mode)), _until_us(call, until), held)


def headers_of(head: Head) -> dict[str, str]:
    """The headers with a version's retention, if it has one, and with its legal hold, if that is on."""
    if not head.more or fields.LOCK.name not in head.more:
        return {}
    lock = Lock.of(head.more)
    headers = {MODE: _NAMES[lock.mode], UNTIL: time_of(lock.until_us)} if lock.mode else {}
    return headers | ({HOLD: "ON"} if lock.held else {})


async def _current_lock(call: S3Call) -> Lock:
    """Return the lock of the requested version. Raises NotFound, or Invalid if the bucket has no object lock."""
    objects = call.objects
    need_locks(await objects.buckets.find(call.bucket))
    found = await objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    return Lock.of(found.head.more)


def _read_header[T](call: S3Call, name: str, read: Callable[[], T]) -> T:
    """Call the parser `read`, and turn its error into an InvalidArgument that names the header."""
    try:
        return read()
    except S3Error, Invalid:
        raise bad_argument(name, call.headers[name][:80]) from None


def _parse_mode(text: str) -> str:
    if text not in _MODES:
        raise malformed(f"a retention's Mode is {' or '.join(_MODES)}")
    return _MODES[text]


def _parse_hold(text: str) -> bool:
    if text not in ("ON", "OFF"):
        raise malformed("the Status of a legal hold is ON or OFF")
    return text == "ON"


def _until_us(call: S3Call, text: str) -> int:
    """Parse a future ISO 8601 date (by default UTC) to µs since 1970, capped at LAST_SECOND. Raises S3Error."""
    try:
        time = datetime.fromisoformat(text.strip())
    except ValueError:
        raise S3Error(
            "InvalidArgument", "The retain until date must be provided in ISO 8601 format"
        ) from None
    until_s = (time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp()
    until_us = int(min(until_s, LAST_SECOND) * 1e6)
    if until_us <= call.context.replica.env.wall_us():
        raise S3Error("InvalidArgument", "The retain until date must be in the future!")
    return until_us
