"""The checks of a spec that need more than its text: its cluster, files and targets."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    create_warning,
)
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.documents.contents import check_named_files
from imagegen.documents.path_conflicts import (
    find_path_conflicts,
    list_guest_paths,
    list_user_data_paths,
)
from imagegen.etcd.variable_combinations import check_settings
from imagegen.etcd.variables import list_named_files
from imagegen.media.encodings import get_file_text
from imagegen.pki.model import ImportedPki
from imagegen.pki.user_names import check_user_names
from imagegen.session.pinned_files import check_bundle
from imagegen.site_checks.firewall import check_firewall
from imagegen.site_checks.logins import check_key_options, check_root_login
from imagegen.site_checks.network import check_site_network
from imagegen.site_checks.rules import check_site_rules
from imagegen.site_checks.source_addresses import check_source_addresses
from imagegen.site_checks.watched_disks import check_watched_disks
from imagegen.specification.model import Spec
from imagegen.specification.openpgp import find_expiry
from imagegen.specification.yaml_nodes import format_path
from imagegen.targets.logins import check_ssh_user
from imagegen.targets.target import load_target


def check_as_cluster(
    spec: Spec, imported: ImportedPki | None, folder: Path | None, now: datetime
) -> Iterator[Problem]:
    """Yield the problems by the names of their settings. Read a bundle only from a ``folder``."""
    # These checks do not depend on the cluster's identity, so they use a placeholder.
    identity = Identity(store_id="", token=spec.token or "token", created=datetime.min)
    cluster = Cluster(spec=spec, identity=identity)
    yield from _check_settings(cluster)
    yield from _check_setting_files(cluster)
    yield from find_path_conflicts(list_guest_paths(cluster))
    if folder:
        yield from check_bundle(spec, folder)
    yield from _check_targets(spec)
    yield from check_ssh_user(spec)
    yield from check_site_rules(spec)
    yield from check_root_login(spec)
    yield from check_key_options(spec, now)
    yield from check_site_network(spec)
    yield from check_firewall(cluster)
    yield from check_source_addresses(cluster, imported)
    yield from check_user_names(cluster, imported)
    yield from check_watched_disks(spec)
    yield from _check_source_keys(spec, now)


def _check_targets(spec: Spec) -> Iterator[Problem]:
    for index, name in enumerate(spec.targets):
        try:
            load_target(name)
        except ImagegenError as error:
            [problem] = error.problems
            yield replace(problem, where=f"targets[{index}]")


def _check_source_keys(spec: Spec, now: datetime) -> Iterator[Problem]:
    """Warn about expired keys of APT sources, because apt then rejects the source."""
    for index, source in enumerate(spec.install.apt.sources if spec.install.apt else ()):
        if (expiry := find_expiry(source.key)) and expiry <= now:
            message = f"expired on {expiry:%Y-%m-%d}, so apt will reject this source"
            hint = "download the key again; its publisher has probably extended the expiry date"
            yield create_warning(f"install.apt.sources[{index}].key", message, hint)


def _check_settings(cluster: Cluster) -> Iterator[Problem]:
    """Check the settings that each member passes to etcd, set by the operator or by imagegen."""
    spec = cluster.spec
    places = {name: format_path(setting.path) for name, setting in spec.etcd.explicit_settings()}
    if spec.etcd.metrics:
        places["ETCD_LISTEN_METRICS_URLS"] = "etcd.metrics"
    operator_settings, reported = spec.etcd.explicit_variables.keys(), set[str]()
    # Members differ only in their addresses, and this setting can contain one.
    differ_by_member = "ETCD_LISTEN_METRICS_URLS" in places
    for member in cluster.members if differ_by_member else cluster.members[:1]:
        settings = cluster.settings(member)
        for names, problem in check_settings(settings, [spec.etcd_version]):
            if problem.what not in reported and not operator_settings >= set(names):
                reported.add(problem.what)
                where = ", ".join(places.get(name, name) for name in names)
                yield replace(problem, where=where)


def _check_setting_files(cluster: Cluster) -> Iterator[Problem]:
    spec = cluster.spec
    rendered_paths = {guest_path.path for guest_path in list_user_data_paths(cluster)}
    # CRLs are written only once a certificate was revoked.
    rendered_paths -= {cluster.crl_path, cluster.peer_crl_path}
    named = {path for _, path in list_named_files(spec.etcd.settings)}
    written = spec.extra_user_data.get("write_files", ())
    extra_files = {file["path"]: get_file_text(file) for file in written if file["path"] in named}
    files = dict.fromkeys(rendered_paths, "") | extra_files
    for problem in check_named_files(spec.etcd.settings, files):
        yield replace(problem, where=f"etcd.settings.{problem.where}")
