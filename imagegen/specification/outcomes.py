"""What an edit of each setting needs in a running cluster: for `diff`, hints and the manual."""

from collections.abc import Mapping
from enum import Enum

from imagegen.base.values import frozen


@frozen
class Wording:
    """An outcome as the manual names it in a table, and as it explains it once."""

    label: str
    #: Has the remedy in place of {}.
    meaning: str
    #: The command or the step that `diff` names.
    remedy: str = ""


class Outcome(Enum):
    """How running members get an edited setting."""

    APPLY = Wording(
        label="`apply`", meaning="`{}` installs it.", remedy="imagegen apply SPEC --ssh"
    )
    RENEW = Wording(
        label="`certs renew`",
        meaning="Run `{}`, and then `apply`. Some edits need"
        " [another order, or two steps](authorities.md#change-what-members-check).",
        remedy="imagegen certs renew SPEC --ssh",
    )
    ROTATE = Wording(
        label="new CA",
        meaning="It takes effect when you [replace the CA](authorities.md#replace-a-ca), or"
        " [your own CA](authorities.md#replace-your-own-ca).",
    )
    UPGRADE = Wording(
        label="`upgrade`", meaning="`{}` installs it.", remedy="imagegen upgrade SPEC --ssh"
    )
    AUTH = Wording(
        label="`auth apply`",
        meaning="Follow [Authentication](authentication.md), which ends with `{}`.",
        remedy="imagegen auth apply SPEC --ssh",
    )
    NEW_SEED = Wording(
        label="new seed",
        meaning="Build with `--force`, and [give the member its new"
        " seed](seeds.md#give-a-member-a-new-seed).",
    )
    NEW_MACHINES = Wording(
        label="new machines",
        meaning="Only first boot applies it. Make the change on each member by hand, or raise its"
        " `generation`.",
        remedy="make the change on each member by hand, or raise its `generation`",
    )
    REPLACE = Wording(
        label="replaced members",
        meaning="Only a new machine can have it: [replace each member](maintenance.md#members)."
        " Until then, `upgrade` and a restore may refuse, and a higher `generation` can keep etcd"
        " from starting.",
        remedy="replace each member: see `imagegen docs maintenance members`",
    )
    REFUSED = Wording(label="refused", meaning="Commands refuse the edit, and name another way.")
    NONE = Wording(label="no effect", meaning="It does not concern the running members.")

    @property
    def remedy(self) -> str:
        """Return the command or the step, if one is enough for all such edits."""
        return self.value.remedy

    @property
    def meaning(self) -> str:
        """Return the manual's explanation."""
        return self.value.meaning.format(self.remedy)


#: The settings with each outcome. A section stands for all its settings.
_SETTINGS = {
    Outcome.APPLY: """
        templates distribution backup.repository backup.password_file backup.environment_file
        backup.ca_file backup.ssh_key_file backup.ssh_host_key backup.client backup.every
        backup.keep renewal.url pki.directory pki.files etcd.client_port etcd.listen
        etcd.heartbeat_interval_ms etcd.election_timeout_ms etcd.quota etcd.auto_compaction
        etcd.metrics etcd.metrics_url etcd.settings ssh_authorized_keys users.ssh_authorized_keys
    """,
    Outcome.RENEW: """
        domain client_endpoints members.client_address members.dns_names members.extra_addresses
        pki.layout pki.algorithm pki.leaf_days pki.imports.members pki.imports.shared
        pki.imports.client clients.common_name clients.days
    """,
    Outcome.ROTATE: """
        pki.ca_days pki.imports.ca pki.imports.peer_ca pki.imports.ca_certificate
        pki.imports.peer_ca_certificate
    """,
    Outcome.UPGRADE: "etcd.version install.mode install.release install.bundle install.packages",
    Outcome.AUTH: "authentication clients.for clients.access clients.grants clients.password",
    Outcome.NEW_SEED: "members.generation",
    Outcome.NEW_MACHINES: """
        network bootstrap_until first_boot after_boot secrets extra_user_data users ntp hosts
        members.mac members.interface members.prefix members.gateway members.nics
        members.network_config install.extra_packages install.hold install.seed_label
        install.minimum_version install.apt
    """,
    Outcome.REPLACE: """
        etcd.data_directory etcd.wal_directory data_disk.device data_disk.label
        data_disk.mount_point
    """,
    Outcome.REFUSED: """
        cluster token members.name members.address members.peer_address etcd.peer_port
    """,
    Outcome.NONE: "format targets ssh members.ssh_address pki.allow_shared_key clients.name",
}
#: By the path of the setting, without list indexes and names of members.
OUTCOMES: Mapping[str, Outcome] = {
    path: outcome for outcome, paths in _SETTINGS.items() for path in paths.split()
}


def find_outcome(path: str) -> Outcome | None:
    """Return the outcome of a setting, or of its section. A mixed section does not have one."""
    while path and path not in OUTCOMES:
        path = path.rpartition(".")[0]
    return OUTCOMES.get(path)
