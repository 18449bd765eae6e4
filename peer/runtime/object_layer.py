"""Builds objects, accounts, backups and their workers on a `Core`, for real and simulated peers alike (CORE-1)."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from atoll.errors import Unavailable
from peer.base.jobs.workers import Worker
from peer.gateway.api.data.moves import log_file
from peer.gateway.dav.locktable import LockTable
from peer.identity.access.notice import Widened
from peer.identity.access.share_ids import ShareIds
from peer.identity.access.shared_folders import SharedFolders
from peer.identity.accounts.mail.outbox import Hook, MailTransport
from peer.identity.accounts.quotas.usage import lacks_of
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.service import AccountOptions, Accounts
from peer.identity.accounts.signin.passwords import Argon2
from peer.identity.accounts.sweep import Sweep, rules
from peer.network.outgoing.webhook import Webhooks
from peer.objects.callers import as_system
from peer.objects.damage_search import DamageSearch
from peer.objects.encryption.masters import Masters
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.store import INLINE_MAX, ClusterChecks, Objects
from peer.replication import meta
from peer.runtime.core import Core
from peer.runtime.join import FOUNDER_KEY
from peer.runtime.machine.file_identity import identity_of
from peer.services.backup import options as backup
from peer.services.backup.service import Backups, OpenStore
from peer.services.moves.service import Mover
from peer.services.notifications.sender import Sender
from peer.services.notifications.targets import Targets


@dataclass(frozen=True, slots=True, kw_only=True)
class LayerOptions:
    """What an `ObjectLayer` needs besides its `Core`: keys, intervals, and access to backup targets and mail servers."""

    masters: Masters
    sealer: Sealer
    checks: ClusterChecks
    upkeep_every_s: float
    day_s: float
    """The length of a day in lifecycle rules."""
    open_store: OpenStore
    backups: backup.Options = backup.DEFAULT
    spool: Path | None = None
    on_data_disk: Callable[[Path], bool]
    is_stuck: Callable[[str], bool]
    """Whether a member cannot store the newest epoch. The others refuse its requests, so it must not lead a backup."""
    stamps: memoryview | None
    """Counters in shared memory, by which the peers of a machine invalidate each other's cached account records. None
    for a peer that runs on its own."""
    accounts: AccountOptions = field(default_factory=AccountOptions)
    carrier: MailTransport | None = None
    """Sends mails; None if that is not configured."""
    hook: Hook | None = None
    """Sends one-time codes in another way, such as SMS; None if that is not configured."""
    inline_max: int = INLINE_MAX


class ObjectLayer:
    """What the ports for clients use. Build it before `Core.start`, which starts its workers."""

    def __init__(self, core: Core, options: LayerOptions) -> None:
        replica, rows, devices = core.replica, core.rows, core.devices
        self._core = core
        accounts = self.accounts = Accounts(
            replica,
            options.sealer,
            Argon2(),
            options.accounts,
            carrier=options.carrier,
            hook=options.hook,
            lacks=partial(lacks_of, core.healing),
            stamps=options.stamps,
        )
        objects = self.objects = Objects(
            replica,
            core.chunks,
            devices.storage.pool,
            options.inline_max,
            core.healing.garbage,
            options.masters,
            devices.work,
            devices.budget,
            checks=options.checks,
            quotas=accounts.quotas,
            founding=meta.load(rows, FOUNDER_KEY) is not None,
        )
        self.upkeep = Upkeep(replica, rows, objects, pass_every_s=options.upkeep_every_s, day_s=options.day_s)
        self.damage_search = DamageSearch(replica, rows, core.chunks, core.healing, objects.damage)
        self.widened = Widened(replica, objects)
        self.mover = Mover(replica, rows, objects, accounts, log_file)
        expiring = [
            *rules(accounts, objects.buckets),
            ShareIds(objects, replica).sweep_rule(accounts),
            self.mover.records.expiry,
            LockTable(replica).expiry,
        ]
        folders = SharedFolders(objects, replica, accounts)
        sweep = Sweep(replica, rows, expiring, pass_every_s=options.upkeep_every_s, urgent=folders.jobs)
        self.targets = Targets(replica, accounts.sealer, Webhooks())
        self.sender = Sender(replica, rows, objects, self.targets)
        self.backups = Backups(
            replica,
            rows,
            objects,
            accounts.sealer,
            options.open_store,
            options.backups,
            on_data_disk=options.on_data_disk,
            spool=options.spool,
            is_stuck=options.is_stuck,
            identify_file=identity_of,
        )
        self._system_workers: list[Worker] = [self.upkeep, sweep, self.sender, self.damage_search]
        """The workers that run as the system (`as_system`), which has access to the buckets of all tenants."""

        core.healing.workers.expect(*self._system_workers, self.backups.worker, accounts.counting)
        core.before_admission.append(self._refuse_while_founding)
        core.on_epoch.append(lambda _: accounts.counting.wake())
        core.on_epoch.append(accounts.key_use.follow)
        core.on_workers.append(self._start_workers)

    def _refuse_while_founding(self) -> None:
        if self.objects.keys.founding:  # a peer that joins now could create a bucket without encryption
            raise Unavailable("this cluster is being founded; try again")

    def _start_workers(self) -> None:
        env, workers = self._core.env, self._core.healing.workers
        with as_system():  # their tasks inherit it
            for worker in self._system_workers:
                workers.add(worker)
        workers.add(self.backups.worker)
        self.backups.begin()
        env.spawn_loop(self.mover.watch, "moves")
        env.spawn_loop(self.widened.look, "widened denies")
        workers.add(self.accounts.counting)
