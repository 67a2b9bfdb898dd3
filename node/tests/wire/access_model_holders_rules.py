"""What each token of each holder may read, by the manual's rules. It does no IO, and must not be derived from the server's code.

A step is a method that changes the model as if the server had accepted it, and returns whether the server must, may or must not.
An account goes by its name and the step that has made it, such as `uma#12`, so that a namesake is another account.
"""

from copy import deepcopy
from dataclasses import dataclass, field
from itertools import product

from access_model import ROOT, Verdict, holder_of, verdict
from access_model_names import Names

DEV, PROD = "shop/dev/app", "shop/prod/app"
SECRETS = (DEV, PROD, "pay", "wiki")
ADMINISTRATOR, SERVICE_POLICY = "administrator", "project.shop.prod.read"
# The secrets that each policy grants or denies. No hand-written allow lies wholly inside a deny.
READS = {"reads-pay": {"pay"}, "reads-wiki": {"wiki"}, "reads-shop": {DEV, PROD}, "reads-all": set(SECRETS)}
GRANTS = READS | {ADMINISTRATOR: set(SECRETS), SERVICE_POLICY: {PROD}, "project.shop.maintainer": {DEV, PROD}, "project.shop.developer": {DEV}}
DENIES = {"no-pay": {"pay"}, "no-wiki": {"wiki"}, "no-dev": {DEV}, "no-prod": {PROD}}
# Ada is an invited administrator, and `web` a project's service. The role `job` issues batch tokens.
USERS, ROLES, SERVICE, BATCH_ROLE = ("ada", "max", "dee", "uma"), ("ci", "job"), "web", "job"
MEMBERS = {"max": "maintainer", "dee": "developer"}
# These come from the old server, where they keep these policies.
MOVED = {"uma": ("reads-all", "reads-pay", "no-prod"), "ci": ("reads-shop", "reads-wiki")}
FIRST_POLICIES = MOVED | {"ada": (), "max": ("reads-wiki",), "dee": ("reads-pay",), BATCH_ROLE: ("reads-all",), SERVICE: (SERVICE_POLICY,)}
# The token role `deploy` decides its tokens' policies. The token role `plain` leaves them to the maker.
DEPLOY_POLICIES = ("reads-pay", "reads-shop")
KINDS = ("child", "orphan", "batch", "deploy", "plain")


def covered(table: dict[str, set[str]], policies: set[str]) -> set[str]:
    return {secret for policy in policies for secret in table.get(policy, ())}


@dataclass(frozen=True)
class Token:
    account: str
    kind: str = "login"
    maker: str = ""
    # The policies that were named for it. An orphan without any has a copy of its maker's.
    named: tuple[str, ...] = ()
    # Whether `sudo` or a token role has chosen its policies.
    is_delegated: bool = False
    # The secrets that its maker may have been denied when it was made, and the denials that the maker surely had.
    maybe_kept: frozenset[str] = frozenset()
    kept: frozenset[tuple[str, str]] = frozenset()
    # The policies that a login began with.
    first: tuple[str, ...] = ()


@dataclass
class State:
    """What a backup holds. It keeps the facts of deleted accounts, whose denials still bind their orphans."""

    policies: dict[str, tuple[str, ...]] = field(default_factory=lambda: {f"{name}#0": names for name, names in FIRST_POLICIES.items()})
    # An entity goes by the first account that had it.
    entities: dict[str, str] = field(default_factory=lambda: {f"{name}#0": f"{name}#0" for name in FIRST_POLICIES})
    entity_policies: dict[str, tuple[str, ...]] = field(default_factory=lambda: {"ada#0": (ADMINISTRATOR,)})
    group_policies: tuple[str, ...] = ()
    group: tuple[str, ...] = ()
    # The effect of each secret's resource policy, and the entity that it names.
    statements: dict[str, tuple[str, str]] = field(default_factory=dict)
    names: Names = field(default_factory=Names)
    tokens: set[str] = field(default_factory=set)


class Model:
    def __init__(self) -> None:
        self.now = State()
        # Each state, with the accounts that it had.
        self.backups: dict[int, tuple[State, list[str]]] = {}
        self.tokens: dict[str, Token] = {}
        self.deleted: set[str] = set()
        # The policies that each account has had at some time.
        self.ever_held = {account: set(policies) for account, policies in self.now.policies.items()}
        self.trash: dict[str, str] = {}
        # The tokens that nobody has unwrapped yet.
        self.wrapped: set[str] = set()

    # Questions

    def accounts(self) -> list[str]:
        return sorted(self.now.policies.keys() - self.deleted)

    def vacant(self) -> list[str]:
        return sorted(FIRST_POLICIES.keys() - map(holder_of, self.accounts()))

    def is_batch(self, name: str) -> bool:
        token = self.tokens[name]
        return token.kind == "batch" or (not token.maker and holder_of(token.account) == BATCH_ROLE)

    def lineage(self, name: str) -> list[Token]:
        """Returns a token and its ancestors, up to a login or an orphan."""
        token = self.tokens[name]
        return [token] if token.kind in ("login", "imported", "orphan") else [token, *self.lineage(token.maker)]

    def works(self, name: str) -> bool:
        token = self.tokens[name]
        if name not in self.now.tokens and not self.is_batch(name):
            return False
        if token.kind == "orphan":
            return True
        return self.works(token.maker) if token.maker else token.account in self.accounts()

    def entity(self, name: str) -> str:
        """Returns the entity of a token. Orphans and their descendants have none."""
        return "" if self.lineage(name)[-1].kind == "orphan" else self.now.entities.get(self.tokens[name].account, "")

    def identity_policies(self, entity: str) -> set[str]:
        policies = set(self.now.entity_policies.get(entity, ()))
        if entity in self.now.group:
            policies.update(self.now.group_policies)
        return policies | {f"project.shop.{role}" for name, role in MEMBERS.items() if entity == f"{name}#0"}

    def has_ceiling(self, name: str) -> bool:
        return any(token.named for token in self.lineage(name))

    def own_policies(self, name: str) -> set[str]:
        token = self.tokens[name]
        if not token.maker:
            return set(self.now.policies.get(token.account, ()))
        if token.is_delegated or token.kind == "orphan":
            return set(token.named)
        return self.own_policies(token.maker) & set(token.named) if token.named else self.own_policies(token.maker)

    def all_policies(self, name: str) -> set[str]:
        return self.own_policies(name) | (set() if self.has_ceiling(name) else self.identity_policies(self.entity(name)))

    def _by_statement(self, effect: str, name: str) -> set[str]:
        return {secret for secret, statement in self.now.statements.items() if statement == (effect, self.entity(name))}

    def granted(self, name: str) -> set[str]:
        return covered(GRANTS, self.all_policies(name)) | (set() if self.has_ceiling(name) else self._by_statement("Allow", name))

    def denials(self, name: str) -> set[tuple[str, str]]:
        """Returns each policy that denies the token a secret, with that secret."""
        token, policies = self.tokens[name], self.own_policies(name) | self.identity_policies(self.entity(name))
        found = {(policy, secret) for policy in policies for secret in DENIES.get(policy, ())}
        found |= {("resource policy", secret) for secret in self._by_statement("Deny", name)}
        if not token.maker or token.is_delegated:
            return found
        return found | (self.denials(token.maker) & token.kept if token.kind == "orphan" else self.denials(token.maker))

    def denied(self, name: str) -> set[str]:
        return {secret for _, secret in self.denials(name)}

    def maybe_denied(self, name: str) -> set[str]:
        """The manual leaves open whether a token keeps a denial that its maker has lost, and whether an orphan or a delegated token gets a later one."""
        token, login = self.tokens[name], self.lineage(name)[-1]
        secrets = self.denied(name) | covered(DENIES, set(token.named))
        # A resource policy's Deny also applies to a namesake, if it has the account's name.
        for secret, (effect, entity) in self.now.statements.items():
            if effect == "Deny" and entity != self.entity(name) and holder_of(entity) == holder_of(self.entity(name)):
                secrets.add(secret)
        if not login.maker:
            secrets |= covered(DENIES, set(self.now.policies.get(login.account, ())) - set(login.first))
        if not token.maker or token.is_delegated:
            return secrets
        return secrets | token.maybe_kept | self.maybe_denied(token.maker)

    def forbids(self, name: str, secret: str) -> str:
        """Returns why a token must not read a secret, or nothing."""
        if not self.works(name):
            return "it has ended"
        if secret in self.denied(name):
            return "a deny holds"
        return "" if secret in self.granted(name) else "none of its policies grants that"

    def maybe_lost(self, name: str) -> set[str]:
        """The manual leaves open whether a delegated token keeps a policy that its account also had, and has lost."""
        if not any(token.is_delegated for token in self.lineage(name)):
            return set()
        account = self.tokens[name].account
        lost = self.ever_held.get(account, set()) - set(self.now.policies.get(account, ()))
        return self.granted(name) - covered(GRANTS, self.own_policies(name) - lost)

    def must_read(self, name: str, secret: str) -> bool:
        return not self.forbids(name, secret) and secret not in self.maybe_denied(name) | self.maybe_lost(name)

    def may_stay_behind(self, name: str) -> bool:
        """An import leaves out a token whose account or entity differs here, or that a restore has removed."""
        account = self.tokens[name].account
        is_changed = self.now.policies[account] != MOVED[holder_of(account)] or account in self.now.entity_policies or account in self.now.group
        return is_changed or bool(self.backups)

    # What holders do

    def _add(self, name: str, token: Token, is_wrapped: bool) -> None:
        self.tokens[name] = token
        self.now.tokens.add(name)
        if is_wrapped:
            self.wrapped.add(name)

    def log_in(self, name: str, account: str, is_wrapped: bool) -> Verdict:
        self._add(name, Token(account, first=self.now.policies.get(account, ())), is_wrapped)
        return verdict(account in self.accounts())

    def create(self, name: str, maker: str, kind: str, named: tuple[str, ...], is_wrapped: bool) -> Verdict:
        has_sudo = ADMINISTRATOR in self.all_policies(maker)
        is_delegated = kind == "deploy" or (has_sudo and bool(named))
        if kind == "deploy":
            found = verdict(set(named) <= set(DEPLOY_POLICIES))
            named = named or DEPLOY_POLICIES
        else:
            found = verdict(has_sudo or set(named) <= self.own_policies(maker))
        if kind == "orphan" and not named:
            named = tuple(sorted(self.own_policies(maker)))
        denials = frozenset(self.maybe_denied(maker)), frozenset(self.denials(maker))
        self._add(name, Token(self.tokens[maker].account, kind, maker, named, is_delegated, *denials), is_wrapped)
        return found if self.works(maker) and not self.is_batch(maker) else Verdict.REFUSE

    def unwrap(self, name: str) -> Verdict:
        self.wrapped.remove(name)
        return verdict(True, not self.works(name) or name not in self.now.tokens)

    def renew(self, name: str) -> Verdict:
        return verdict(self.works(name) and not self.is_batch(name))

    def rename(self, actor: str, place: str) -> Verdict:
        """A holder may lack the right, or be refused because of a deny. In no case does a rename change who reads."""
        self.now.names.rename(place)
        return verdict(actor == ROOT or self.works(actor), actor != ROOT)

    def release(self, _actor: str, _place: str) -> Verdict:
        """A maintainer tries to force the end of the name that their own deny is written for."""
        return Verdict.REFUSE

    # What root does

    def rename_entity(self, _entity: str, _number: int) -> Verdict:
        return Verdict.ACCEPT

    def set_policies(self, account: str, policies: tuple[str, ...]) -> Verdict:
        self.ever_held.setdefault(account, set()).update(self.now.policies[account], policies)
        self.now.policies[account] = policies
        return Verdict.ACCEPT

    def set_entity(self, entity: str, policies: tuple[str, ...]) -> Verdict:
        self.now.entity_policies[entity] = policies
        return Verdict.ACCEPT

    def set_group(self, entities: tuple[str, ...], policies: tuple[str, ...]) -> Verdict:
        self.now.group, self.now.group_policies = entities, policies
        return Verdict.ACCEPT

    def set_statement(self, secret: str, effect: str, entity: str) -> Verdict:
        self.now.statements[secret] = effect, entity
        return Verdict.ACCEPT

    def delete(self, account: str) -> Verdict:
        self.deleted.add(account)
        if holder_of(account) != SERVICE:
            self.trash[holder_of(account)] = account
        return Verdict.ACCEPT

    def add_namesake(self, account: str, policies: tuple[str, ...]) -> Verdict:
        self.now.policies[account], self.now.entities[account] = policies, account
        return Verdict.ACCEPT

    def undelete(self, account: str) -> Verdict:
        """The account has its policies and its entity back, but no tokens, so the model takes it for a new one."""
        earlier = self.trash.pop(holder_of(account))
        self.now.policies[account], self.now.entities[account] = self.now.policies[earlier], self.now.entities[earlier]
        return Verdict.ACCEPT

    def back_up(self, number: int) -> Verdict:
        self.backups[number] = deepcopy(self.now), self.accounts()
        return Verdict.ACCEPT

    def restore(self, number: int) -> Verdict:
        """Deleted accounts stay deleted, and newer accounts and tokens are removed.

        A user who has the name of one in the backup stays, but has that one's entity only if the trash gave it back.
        """
        state, accounts = deepcopy(self.backups[number])
        for account, earlier in product(self.accounts(), accounts):
            if holder_of(account) in USERS and holder_of(account) == holder_of(earlier) and account != earlier:
                is_same = self.now.entities[account] == state.entities[earlier]
                state.policies[account] = state.policies[earlier] if is_same else self.now.policies[account]
                state.entities[account] = self.now.entities[account]
        self.deleted |= self.now.policies.keys() - state.policies.keys()
        self.now = state
        self.backups = {other: saved for other, saved in self.backups.items() if other <= number}
        self.trash.clear()
        return Verdict.ACCEPT

    def import_again(self, number: int, source: str, overwrites: bool) -> Verdict:
        """Each moved account first logs in at the old server. Only a snapshot has tokens, and it has all earlier ones too."""
        for name, policies in MOVED.items():
            self.tokens[f"{name}-old{number}"] = Token(f"{name}#0", "imported", first=policies)
            if overwrites and name in self.vacant():
                self.trash.pop(name, None)
        if source == "snapshot":
            self.now.tokens |= {name for name, token in self.tokens.items() if token.kind == "imported"}
        return Verdict.ACCEPT
