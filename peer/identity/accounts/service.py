"""Creates all parts of `peer.identity.accounts` for one peer."""

from collections.abc import Callable
from dataclasses import dataclass

from peer.identity.accounts.applied import AppliedFiles
from peer.identity.accounts.audit import Audit
from peer.identity.accounts.credentials import Credentials
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.groups import Groups
from peer.identity.accounts.key_use import KeyUse
from peer.identity.accounts.keys import AccessKeys
from peer.identity.accounts.links import Links
from peer.identity.accounts.mail.notices import Notices
from peer.identity.accounts.mail.outbox import Hook, MailTransport, Outbox
from peer.identity.accounts.mail.texts import Mails
from peer.identity.accounts.passes import Passes
from peer.identity.accounts.policies import Policies
from peer.identity.accounts.providers import Providers
from peer.identity.accounts.quotas.counting import Counting
from peer.identity.accounts.quotas.enforcement import Quotas
from peer.identity.accounts.quotas.reports import Reports
from peer.identity.accounts.quotas.usage import MissingRows, Usage
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.shares import Shares
from peer.identity.accounts.signin.factors import Factors
from peer.identity.accounts.signin.first import needs_first_operator
from peer.identity.accounts.signin.flow import SignIn
from peer.identity.accounts.signin.passwords import Hasher
from peer.identity.accounts.signin.proofs import Proofs
from peer.identity.accounts.signin.registration import OFF, Registration
from peer.identity.accounts.signin.sessions import Sessions
from peer.identity.accounts.signin.throttles import Throttles
from peer.identity.accounts.tables import Tables
from peer.identity.accounts.temporary import TemporaryKeys
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users
from peer.objects.buckets import Buckets
from peer.replication.replica import Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class AccountOptions:
    session_idle_s: float = 7 * 86_400.0
    session_most_s: float = 30 * 86_400.0
    sign_in_tries: int = 10
    """Wrong passwords that one network may try at one account within an hour (`peer.identity.accounts.signin.throttles`)."""
    registration: str = OFF
    """Who may make an account: see `peer.identity.accounts.signin.registration`."""
    registration_domains: tuple[str, ...] = ()
    """Domains that the e-mail address of such an account may have; (): all."""
    public_url: str = ""
    """The URL of this cluster's HTTP API for people, without a slash at the end."""


class Accounts:
    def __init__(
        self, replica: Replica, sealer: Sealer, hasher: Hasher, options: AccountOptions = AccountOptions(), *,
        carrier: MailTransport | None = None, hook: Hook | None = None,
        lacks: Callable[[], MissingRows], stamps: memoryview | None = None,
    ) -> None:  # fmt: skip
        """`carrier` sends mails, and `hook` sends codes in another way, such as SMS; None if not configured.
        `stamps`: see `RecordCache.stamps`."""
        env = replica.env
        self.public_url = options.public_url
        """Links in answers and mails begin with it."""
        self.tables = Tables(replica)
        self.sealer = sealer
        self.tenants = Tenants(env, self.tables)
        self.users = Users(env, self.tables, self.tenants, hasher)
        self.needs_first = RecordCache[bool](env, lambda _: needs_first_operator(self.users))
        """Caches whether the cluster needs its first operator, under the key b""."""
        self.groups = Groups(env, self.tables, self.tenants)
        self.providers = Providers(replica, sealer)
        self.policies = Policies(env, self.tables, self.tenants, self.groups, self.providers)
        self.keys = AccessKeys(replica, self.tables, sealer)
        self.key_use = KeyUse(replica)
        self.applied = AppliedFiles(self.tables, sealer)
        self.sessions = Sessions(
            env, self.tables, idle_s=options.session_idle_s, lifetime_s=options.session_most_s
        )
        self.audit = Audit(env, self.tables, replica.me)
        self.throttles = Throttles(env, self.tables, options.sign_in_tries)
        self.outbox = Outbox(env, carrier, hook)
        mails = Mails(options.public_url)
        self.notices = Notices(env, self.users, self.groups, self.throttles, carrier, mails)
        proofs = Proofs(env, self.tables, sealer)
        self.factors = Factors(env, self.users, proofs, sealer, self.throttles, self.outbox, mails)
        self.signin = SignIn(
            self.tenants, self.users, self.sessions, proofs, self.factors, self.throttles, self.outbox, mails, self.audit,
            self.keys,
        )  # fmt: skip
        self.registration = Registration(
            self.users, proofs, self.throttles, self.outbox, mails, self.audit, options.registration,
            options.registration_domains,
        )  # fmt: skip
        self.links = Links(env, self.tables, sealer, hasher, self.throttles)
        self.shares = Shares(env, self.tables, self.links, self.users, self.groups, self.tenants)
        self.counting = Counting(replica)
        self.usage = Usage(
            replica, self.counting, lacks, lambda accounts, tight: self.quotas.reserved(accounts, tight)
        )
        buckets = Buckets(replica)
        self.reports = Reports(self.usage, self.tenants, self.users, buckets)
        self.quotas: Quotas = Quotas(replica, self.usage, self.tenants, self.users, buckets)
        self.passes = Passes(env, sealer)
        self.credentials = Credentials(
            replica, self.tenants, self.users, self.keys, self.sessions, self.passes, self.policies, self.providers,
            sealer,
        )  # fmt: skip
        self.temporary = TemporaryKeys(
            replica, sealer, self.credentials, self.tenants, self.policies, self.providers, self.users
        )
        for kind in (
            self.tenants, self.users, self.providers, self.keys, self.sessions, self.links, self.policies, self.groups,
        ):  # fmt: skip
            kind.fresh.stamps = stamps
