"""Reduce what each member should have to a digest, which shows when a change needs a stamp."""

from dataclasses import replace

from imagegen.base.json_values import format_json
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.contents import compose_etcd_settings
from imagegen.documents.templates import Templates
from imagegen.pki.model import Pki
from imagegen.store.received import compute_digest
from imagegen.store.stamps import StampHistory


def digest_wanted_state(cluster: Cluster, member: Member, pki: Pki, templates: Templates) -> str:
    """Return a digest of all that scripts can bring to a member, except imagegen's programs.

    It does not depend on the options of a build, so a seed and a script get the same stamp.
    """
    spec = cluster.spec
    backup_client = spec.backup.client if spec.backup else None
    state = {
        "ids": (cluster.cluster_id, member.member_id),
        "settings": sorted(compose_etcd_settings(cluster, member, pki).items()),
        "own settings": templates.replacements.get("etcd.env.j2"),
        "authorities": [authority.certificate_pem for authority in pki.authorities],
        "revocations": sorted(pki.revoked),
        "credentials": pki.members.get(member.name),
        "token key": pki.token_key,
        "etcd": (spec.install.release_version, spec.install.apt_packages),
        "timers": (spec.backup, spec.renewal),
        "backup secrets": sorted(cluster.backup_secrets.items()),
        "backup client": pki.client_credentials.get(backup_client or ""),
    }
    return compute_digest(format_json(state).encode())


def add_stamps(cluster: Cluster, history: StampHistory) -> Cluster:
    """Return the cluster with the stamps for its seeds and scripts."""
    stamps = {member.name: history.list_ids(member.name) for member in cluster.members}
    return replace(cluster, identity=replace(cluster.identity, stamps=stamps))
