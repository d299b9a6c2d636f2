"""Name the programs for which a build writes client settings."""

from enum import StrEnum


class Software(StrEnum):
    """Software that stores data in etcd; a folder of client/ with this name has its files."""

    KUBEADM = "kubeadm"
    PATRONI = "patroni"
