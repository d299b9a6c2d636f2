"""Options of a build, the same for all clusters that it builds."""

from dataclasses import field
from datetime import datetime
from pathlib import Path

from imagegen.base.values import frozen
from imagegen.pki.passphrase import Passphrase
from imagegen.session.remembered import Remembered
from imagegen.session.snapshot import Snapshot
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.specification.software import Software
from imagegen.targets.target import PayloadOptions, choose_document_secrets

#: The target that is used if neither the options nor the spec name one.
DEFAULT_TARGETS = ("nocloud-iso",)


@frozen
class Start:
    """The snapshot that a new cluster starts from, and how much to raise its revision."""

    snapshot: Snapshot
    bump_revision: int = 0
    #: For a restore in place, the instance-ids with which the machines were created.
    machines: tuple[str, ...] | None = None


@frozen
class Options:
    """Options of a build, the same for every cluster.

    ``now`` is the time of all certificates and files of this run. If ``targets`` is None, each
    cluster is packaged for the targets that its spec names. Where neither the options nor the spec
    make a choice, that of the last build applies.
    """

    now: datetime
    output: Path = Path("out")
    pki: Path = Path("pki")
    targets: tuple[str, ...] | None = None
    payload: PayloadOptions = field(default_factory=PayloadOptions)
    secrets: Secrets | None = None
    #: How the documents next to the seeds contain private keys, if this differs from the seeds.
    plain: Secrets | None = None
    allow_secrets_over_network: bool = False
    members: tuple[str, ...] = ()
    #: Programs to write client settings for, in addition to those of earlier builds.
    served: tuple[Software, ...] = ()
    templates: Path | None = None
    reissue: bool = False
    force: bool = False
    #: Whether a function only returns its plan, and changes neither files nor the cluster.
    dry_run: bool = False
    new_cluster: bool = False
    #: Whether the build may write a module with which Terraform destroys machines.
    replace_machines: bool = False
    #: Whether a missing store is an error. If not, the build creates it.
    existing_store: bool = False
    #: Whether a build fails instead of saving new keys, certificates or IDs.
    frozen_store: bool = False
    #: Whether the command looks after a running cluster. Checks that are newer than the spec then
    #: only warn.
    for_running_cluster: bool = False
    start: Start | None = None
    passphrase: Passphrase = field(default=None, repr=False)
    #: The program that signs for imported CAs without a key. :func:`load_specs` reads this.
    ca_signer: str | None = None
    #: The choices of the last build that no longer apply: values of the option --forget.
    forget: tuple[str, ...] = ()
    #: Whether a build replaces files without ``force``, but does not write deleted seeds again.
    refresh: bool = False

    def __post_init__(self) -> None:
        if self.now.tzinfo is None:
            raise ValueError("the argument `now` has no time zone; use datetime.now(UTC)")
        for name in ("output", "pki"):
            if not isinstance(value := getattr(self, name), Path):
                raise TypeError(f"{name} must be a pathlib.Path, not {value!r}")
        if self.secrets is not None:
            Secrets(self.secrets)  # raises ValueError for an unknown value
        for name in ("targets", "members", "forget"):
            if isinstance(value := getattr(self, name), str):
                raise TypeError(f"{name} must be a tuple of names, such as ({value!r},)")
        for name in self.forget:
            Remembered(name)  # raises ValueError for an unknown value
        if self.refresh and (self.new_cluster or self.replace_machines):
            raise ValueError("refresh cannot be combined with new_cluster or replace_machines")


def resolve_targets(spec: Spec, options: Options) -> tuple[str, ...]:
    """Return the names of a cluster's targets: from the options, else from its spec."""
    names = options.targets if options.targets is not None else spec.targets or DEFAULT_TARGETS
    return tuple(dict.fromkeys(names))


def resolve_secrets(spec: Spec, options: Options) -> Secrets | None:
    """Return how all members receive private keys, or None if each target decides."""
    return options.secrets or (Secrets(spec.secrets) if spec.secrets else None)


def resolve_document_secrets(spec: Spec, options: Options) -> Secrets:
    """Return how the documents next to the seeds contain private keys."""
    return options.plain or choose_document_secrets(
        resolve_targets(spec, options), resolve_secrets(spec, options)
    )
