"""What differs between the two families of distributions that members can run.

The programs on the members do not need this table: they only ask whether the machine has apt.
"""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class Family:
    """The traits of a family's cloud images."""

    #: Whether imagegen can install packages. Without apt, it does not use a package manager.
    has_apt: bool
    #: The words before one of imagegen's programs in a systemd unit.
    interpreter: tuple[str, ...] = ()
    #: The value of `network.renderer` that all images of the family have, if there is one.
    renderer: str | None = None
    #: Whether cloud-init makes `fqdn` the host name, if it is set.
    prefers_fqdn: bool = False
    #: Users that the images have besides those of Debian, and that cannot log in.
    more_system_users: tuple[str, ...] = ()
    #: Users that imagegen's units need, and that first boot has to create.
    missing_users: tuple[str, ...] = ()

    def format_command(self, program: str) -> str:
        """Return how a systemd unit starts one of imagegen's programs."""
        return " ".join((*self.interpreter, program))


DEBIAN = Family(has_apt=True)
RED_HAT = Family(
    has_apt=False,
    # SELinux labels the programs lib_t. A unit that started one directly would stay in systemd's
    # domain, which may neither write to /etc nor connect to etcd. Python is labelled bin_t, and so
    # runs as an ordinary service.
    interpreter=("/usr/bin/python3", "-I"),
    renderer="network-manager",
    prefers_fqdn=True,
    more_system_users=("adm", "chrony", "dbus", "ftp", "halt", "operator", "shutdown", "tss"),
    missing_users=("backup",),
)
