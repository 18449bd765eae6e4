"""Completes the recovery kit in the plan of `atoll setup`, and decides whether it is written. Does no I/O."""

from collections.abc import Mapping

from atoll.errors import Conflict, Invalid
from tools.clikit.recovery_kit import KEYS, RENEW_ADVICE, Kit
from tools.clikit.setup_state import Task
from tools.setup import kit_rules, messages
from tools.setup.kit_rules import KitAction, KitAdvice, MissingSecret, SecretKind
from tools.setup.plan import SetupPlan
from tools.setup.rules import Refusal


def missing_secret(plan: SetupPlan) -> MissingSecret | None:
    master_key_fingerprint = plan.cluster.master if plan.cluster else None
    return kit_rules.find_missing_secret(plan.kit, master_key_fingerprint)


def decide_kit(plan: SetupPlan) -> None:
    kit, state, missing = plan.kit, plan.state, missing_secret(plan)
    kit.earlier_keys = kit_rules.earlier_keys(kit, plan.input_kit)  # keeps the replaced keys
    kit.drill = state.drill
    if missing == MissingSecret(SecretKind.MASTER_KEY) and plan.task is not Task.UPDATE:
        # The input kit is older than the cluster's master key. Only a machine that is already in service may go on.
        plan.raise_if_refused(Refusal.MASTER_KEY_OUTDATED)  # always raises
    own_kit = plan.input_kit if plan.has_own_kit else None  # in a restore, the input is another cluster's kit
    if own_kit:
        _warn_of_flaws(plan, own_kit)
    path = str(plan.answers.kit) if plan.answers.kit else None  # --kit
    request = kit_rules.make_request(
        path,
        plan.facts,
        state,
        adds_private_key=bool(plan.answers.identity),
        continues_run=plan.continues_interrupted_run,
    )
    # An edition is a hash of a kit's keys and backups. Later runs use `state.edition` to see whether the user's kit is
    # outdated. For WRITE, `steps.write_kit` sets it. The two `if missing` are always true, and serve the type checker.
    match kit_rules.choose_action(kit, own_kit, state, request, missing):
        case KitAction.NONE:  # the user's kit is up to date
            state.edition = kit.edition
        case KitAction.POSTPONE:
            # The system was reinstalled with an outdated kit, and the user may have a newer one. The next run is an
            # ordinary update, which does renew an outdated kit.
            plan.warnings.append("unless you have a newer kit, run this once more to renew it")
            state.edition = plan.input_kit.edition
        case KitAction.ASK_FOR_OLD_KIT:
            plan.warnings.append(f"keys or backups have changed since the last setup here; {RENEW_ADVICE}")
        case KitAction.REFUSE_INCOMPLETE if missing:
            raise Invalid(f"the recovery kit {messages.missing_secret_text(missing, kit)}")
        case KitAction.SKIP_INCOMPLETE if missing:
            plan.warnings.append(
                f"no recovery kit is written, as it {messages.missing_secret_text(missing, kit)}"
            )
        case KitAction.WRITE:
            _choose_path(plan, path, request.wants_new_file)


def _warn_of_flaws(plan: SetupPlan, old: Kit) -> None:
    new = plan.kit
    # `keys(name)` lists the versions of a key, the current one first.
    replaced = [name for name in KEYS if new.keys(name)[:1] != old.keys(name)[:1]]
    if replaced and not old.is_invitation:
        plan.warnings.append(
            f"the kit of {old.written} is outdated: it lacks the present {' and '.join(replaced)}"
        )
    # `old` has been accepted as this cluster's kit, by its keys or a very similar id. So a difference in the id is a typo.
    has_mistyped_cluster_id = old.cluster and new.cluster and old.cluster != new.cluster
    if has_mistyped_cluster_id:
        kit_type = old.atoll  # "recovery kit" or "invitation"
        plan.warnings.append(
            f"the {kit_type} fits, but has a typing error: its cluster must be {new.cluster}"
        )


def _choose_path(plan: SetupPlan, path: str | None, wants_new_file: bool) -> None:
    state = plan.state
    if wants_new_file:
        if path in plan.facts.existing_files:
            raise Conflict(f"{path} exists, and no kit is overwritten; give another --kit")
        # `choose_path` avoids the paths of earlier kits, but the user has asked for this one.
        state.kits = [known for known in state.kits if known != path]
    state.work.kit = kit_rules.choose_path(path, plan.facts, state.drill, state.kits)
    plan.writes_kit = True


def kit_advice(
    plan: SetupPlan, kit_by_path: Mapping[str, Kit | None], is_verified: bool
) -> dict[str, KitAdvice]:
    """Return whether the user should keep or delete each kit, by path.

    `kit_by_path` has the kits on this machine, with None for a damaged one. `is_verified` is true if the final test of
    storage and backups has passed. Until then, the new kit replaces no other.
    """
    new_path, is_drill, given_kit = plan.state.work.kit, plan.state.drill, plan.facts.given_kit
    if new_path and given_kit and not given_kit.is_invitation and given_kit not in kit_by_path.values():
        # The user gave a recovery kit on standard input, and needs to know whether the new one replaces it.
        kit_by_path = {**kit_by_path, messages.PASTED: given_kit}
    new = kit_by_path.get(new_path) if is_verified else None
    advice = {
        path: kit_rules.choose_advice(old, new, plan.host, is_drill) for path, old in kit_by_path.items()
    }
    if new_path in kit_by_path:
        advice[new_path] = KitAdvice.NEW_OF_DRILL if is_drill else KitAdvice.NEW
    return advice
