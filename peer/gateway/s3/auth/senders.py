"""Finds the holder of the access key that signed a request."""

from collections.abc import Callable

from peer.gateway.http.context import Call, Context
from peer.gateway.s3.auth.signature import SecretOf, session_token
from peer.identity.accounts.credentials import Holder
from peer.identity.accounts.keys import is_temporary


class _NotCached(Exception):
    """The record of an access key is not cached, so its owners have to be asked first."""

    def __init__(self, access_key: str) -> None:
        super().__init__(access_key)
        self.access_key = access_key


async def identify_sender[T](
    call: Call[Context], check: Callable[[SecretOf], T], token: str | None = None
) -> T:
    """Run a signature check, make the key's holder the call's sender, and return the check's result.

    `check` gets a lookup from access key to secret, and may run twice. If it looks up nothing, the sender is unchanged.
    `token` is a form's session token. Raises whatever `check` raises, Denied for a temporary key, and Unavailable.
    """
    accounts = call.context.accounts
    holder: Holder | None = None

    def secret_of(access_key: str) -> str:
        nonlocal holder
        if is_temporary(access_key):
            holder = accounts.temporary.known(access_key, session_token(call) if token is None else token)
        else:
            holder = accounts.credentials.known(access_key)
        if holder is None:
            raise _NotCached(access_key)
        call.claimed_key = access_key
        return holder.secret

    try:
        result = check(secret_of)
    except _NotCached as unknown:
        result, holder = await _fetch_and_check(call, check, unknown.access_key, token)
    if holder is not None:
        call.act_for(holder.principal)
    return result


async def holder_of(call: Call[Context], check: Callable[[SecretOf], None]) -> Holder:
    """Like `identify_sender` for a request that must be signed. Returns the holder with the secret that was checked."""

    def not_cached(access_key: str) -> str:
        raise _NotCached(access_key)

    try:
        check(not_cached)
    except _NotCached as unknown:
        _, holder = await _fetch_and_check(call, check, unknown.access_key, None)
        call.act_for(holder.principal)
        return holder
    raise AssertionError("`check` asks for a secret")


async def _fetch_and_check[T](
    call: Call[Context], check: Callable[[SecretOf], T], access_key: str, token: str | None
) -> tuple[T, Holder]:
    accounts = call.context.accounts
    if is_temporary(access_key):
        opened = accounts.temporary.open(access_key, session_token(call) if token is None else token)
        call.claimed_key = access_key
        result = check(lambda _: opened.secret)  # first, so that only the signer learns of an expiry (TEMP-3)
        return result, await accounts.temporary.holder(opened)
    holder = await accounts.credentials.of_key(access_key)
    call.claimed_key = "" if holder is None else access_key
    result = check(lambda _: None if holder is None else holder.secret)
    assert holder is not None, "`check` refuses a key without a secret"
    return result, holder
