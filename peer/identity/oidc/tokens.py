"""Checks a token's signature and claims. joserfc is imported at the first token, as most peers never see one."""

import base64
import json
import warnings
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from atoll.errors import Denied
from peer.identity.accounts.providers import Provider
from peer.identity.oidc.remote import Remote

ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA", "Ed25519"),
)
"""Only asymmetric ones: whoever can check an HMAC can also make one."""
KEY_TYPES: Final = ("RSA", "EC", "OKP")
RSA_BITS: Final = 2048
SKEW_S: Final = 60
TOKEN_CHARACTERS: Final = 65_536
SUBJECT_CHARACTERS: Final = 255


def invalid(why: str) -> Denied:
    return Denied(f"the token {why}", code="InvalidIdentityToken")


class Unchecked(NamedTuple):
    """A token, and what it claims."""

    text: str
    header: dict[str, Any]
    claims: dict[str, Any]

    @property
    def audiences(self) -> list[str]:
        return texts_in(self.claims.get("aud"))


def parse(text: str) -> Unchecked:
    """Read a token without believing it. Raises Denied."""
    text = text.strip()
    try:
        if len(text) > TOKEN_CHARACTERS or not text.isascii():
            raise ValueError
        *parts, _ = text.split(".")
        header, claims = (json.loads(base64.urlsafe_b64decode(f"{part}==")) for part in parts)
        if isinstance(header, dict) and isinstance(claims, dict):
            return Unchecked(text, header, claims)
    except ValueError, RecursionError:
        pass
    raise invalid("is no signed JSON Web Token")


async def check_signature(token: Unchecked, remote: Remote) -> None:
    """Raise Denied unless a key of the provider has signed the token; Down."""
    if token.header.get("alg") not in ALGORITHMS or "crit" in token.header or "b64" in token.header:
        raise invalid("is not signed with a public key's algorithm, such as RS256 or ES256")
    if not _is_signed(token, await remote.keys.get()) and not _is_signed(token, await remote.newer_keys()):
        raise invalid("is not signed by a key of its issuer")


def check_claims(token: Unchecked, issuer: str, audiences: Collection[str], now_s: float) -> str:
    """Return the subject. Raises Denied unless the token is of this issuer, for one of the audiences, and valid now."""
    claims = token.claims
    if claims.get("iss") != issuer:
        raise invalid("is of another issuer")
    if not any(one in audiences for one in token.audiences):
        raise invalid("is for another audience")
    times = [claims.get("exp"), claims.get("nbf", 0), claims.get("iat", 0)]
    ends_s, *begins = [one for one in times if isinstance(one, int | float) and abs(one) < 1e12] or [0]
    if len(begins) != 2:
        raise invalid("has no valid time of expiry or of issue")
    if now_s >= ends_s + SKEW_S:
        raise Denied("the token has expired; get a new one", code="ExpiredToken")
    if now_s < max(begins) - SKEW_S:
        raise invalid("is not valid yet; compare the clocks of the provider and the peers")
    subject = claims.get("sub")
    if not (isinstance(subject, str) and 0 < len(subject) <= SUBJECT_CHARACTERS and subject.isprintable()):
        raise invalid("has no valid subject")
    return subject


def signing_keys(keys: Sequence[dict[str, Any]], kid: object = None) -> list[Any]:
    """Those of a provider's keys with which a token may be signed, as joserfc takes them."""
    from joserfc.errors import JoseError, SecurityWarning
    from joserfc.jwk import RSAKey, import_key

    found = []
    for fields in keys:
        if (
            fields.get("kty") in KEY_TYPES
            and fields.get("use", "sig") == "sig"
            and kid in (None, fields.get("kid"))
        ):
            try:
                with warnings.catch_warnings(action="ignore", category=SecurityWarning):
                    key = import_key(fields)
            except JoseError, ValueError, TypeError, KeyError:
                continue  # the provider's other keys still serve
            if not isinstance(key, RSAKey) or key.public_key.key_size >= RSA_BITS:
                found.append(key)
    return found


def _is_signed(token: Unchecked, keys: Sequence[dict[str, Any]]) -> bool:
    from joserfc import jws
    from joserfc.errors import JoseError, SecurityWarning

    registry = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
    registry.max_header_length = TOKEN_CHARACTERS  # some providers send their certificates along
    for key in signing_keys(keys, token.header.get("kid")):
        try:
            with warnings.catch_warnings(action="ignore", category=SecurityWarning):  # about the name EdDSA
                jws.deserialize_compact(token.text, key, registry=registry)
        except JoseError, ValueError, TypeError:
            continue
        return True
    return False


def claim_in(claims: Mapping[str, Any], name: str) -> Any:
    """A claim, or None. Dots lead into objects, as in `realm_access.roles` or `kubernetes.io.namespace`."""
    if name in claims:
        return claims[name]
    for key, inner in claims.items():
        if isinstance(inner, dict) and name.startswith(f"{key}."):
            return claim_in(inner, name[len(key) + 1 :])
    return None


def groups_in(claims: Mapping[str, Any], provider: Provider) -> list[str]:
    """The groups of a token. Raises Denied if the rules need them and the provider says that it has left them out, as
    Entra does beyond 200: that is not the same as having none."""
    name, elsewhere = provider.groups_claim, claims.get("_claim_names")
    groups = claim_in(claims, name)
    announced = (isinstance(elsewhere, dict) and name in elsewhere) or claims.get(f"has{name}")
    if groups is None and announced and any(rule.group for rule in provider.rules):
        raise Denied(
            f"the provider has left {name[:80]!r} out of the token, as there are too many; let it send only the groups"
            " that are assigned to the application",
            code="TooManyGroups",
        )
    return texts_in(groups)


def texts_in(claim: object) -> list[str]:
    """A claim that is one text or a list of them."""
    return [one for one in (claim if isinstance(claim, list) else [claim]) if isinstance(one, str)]
