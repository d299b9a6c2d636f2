"""Describe the last build of a cluster, as ``build.json`` in its store has it.

Later commands repeat its choices and compare with its documents, so they do not need its output.
"""

from collections.abc import Mapping
from dataclasses import field

from imagegen.base.values import frozen
from imagegen.media.encodings import Encoding
from imagegen.specification.secrets import Secrets
from imagegen.specification.software import Software


@frozen
class Choices:
    """The options with which a member's seed was built."""

    targets: tuple[str, ...] = ()
    #: The option --secrets. None means that the spec or each target has decided.
    secrets: Secrets | None = None
    #: How the documents next to the seeds contain keys, if the targets have decided.
    document_secrets: Secrets | None = None
    #: The targets for which the operator has accepted that others can read the private keys.
    consent: tuple[str, ...] = ()
    encoding: Encoding = Encoding.PLAIN
    limit: int | None = None
    seed_url: str | None = field(default=None, repr=False)


@frozen
class SeedSummary:
    """A member's documents as texts by their keys. Digests replace what may be secret."""

    meta_data: Mapping[str, str]
    network_config: str
    #: All keys except ``write_files``.
    user_data: Mapping[str, str]
    #: The entries of ``write_files`` by their paths: their contents, and all other fields.
    files: Mapping[str, str]
    attributes: Mapping[str, str]
    #: The digest of what the spec adds to `bootcmd` and `runcmd`. Empty if it is unknown.
    command_inputs: str = ""
    #: For `users` and `ssh_authorized_keys`, the digest of all but the spec's SSH keys.
    apart_from_keys: Mapping[str, str] | None = None

    @property
    def instance_id(self) -> str:
        """Return the ID by which cloud-init recognises a first boot."""
        return self.meta_data.get("instance-id", "")


@frozen
class BuiltMember:
    """How a member's seed was built, and what it contains."""

    choices: Choices
    #: None if the seed is unknown.
    seed: SeedSummary | None = None


@frozen
class TemplateCopy:
    """The operator's own templates."""

    #: Relative to the directory that contains the stores, so that both can move together.
    directory: str
    files: Mapping[str, str]


@frozen
class LastBuild:
    """What the store remembers of a cluster's builds."""

    members: Mapping[str, BuiltMember] = field(default_factory=dict)
    #: The programs of the option --for.
    served: tuple[Software, ...] = ()
    #: The files for clients by their paths in the output. Digests replace secrets.
    client_files: Mapping[str, str] = field(default_factory=dict)
    #: The templates of the option --templates.
    templates: TemplateCopy | None = None
    #: Empty if it is unknown.
    imagegen_version: str = ""

    def get_seed(self, name: str) -> SeedSummary | None:
        """Return the summary of a member's last seed, if it is known."""
        return self.members[name].seed if name in self.members else None
