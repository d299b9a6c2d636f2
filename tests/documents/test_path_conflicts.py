"""Test imagegen.documents.path_conflicts: the paths on a member."""

import pytest
import yaml

from imagegen.base.problems import ProblemsError
from imagegen.documents import guest
from imagegen.documents.path_conflicts import (
    GuestPathKind,
    find_path_conflicts,
    list_firstboot_paths,
    list_guest_paths,
    list_mount_points,
    list_user_data_paths,
    list_written_paths,
)
from imagegen.documents.program import list_sources
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import EXAMPLES, NOW, make_cluster
from tests.documents.rendered import RENDERED, built, documents, files_of

SPEC = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n"
DISK = "data_disk: {device: /dev/vdb}\n"


@pytest.mark.parametrize("example", RENDERED)
def test_the_list_matches_the_written_files(example):
    """Compare the list with the files that user-data writes."""
    cluster, _ = built(example)
    written = files_of(documents(example)) | files_of(documents(example, secrets="split"))
    paths = set(written) | {cluster.crl_path, cluster.peer_crl_path}  # only after a revocation
    paths |= {guest.LOADER, guest.LOADER_DROPIN}  # only if the programs do not fit
    paths |= {guest.MOUNTS_DROPIN, guest.EXISTING}  # only with a site's mounts, or by install.sh
    paths |= {guest.SEED_GUARD, guest.OLD_SEED_PROGRAM, guest.UNINSTALL_SCRIPT}  # only by scripts
    paths.add(guest.PURGE_GUARD)  # only with a release
    paths |= {guest.APT_PROXY, guest.RELEASE_PROXY}  # only with a password
    paths.add(guest.CLOSED_DROPIN)  # only with authentication
    paths.add(guest.STAMP)  # only with a store
    paths.add(guest.SEED_KEYS)  # only with SSH keys
    paths -= {f["path"] for f in cluster.spec.extra_user_data.get("write_files", ())}
    files = list(list_user_data_paths(cluster))
    assert {landing.path for landing in files} == paths
    assert len(files) == len(paths)


@pytest.mark.parametrize("example", RENDERED)
def test_the_examples_have_no_conflicts(example):
    """Accept all examples, with the files of first boot and the data disk."""
    cluster, _ = built(example)
    assert list(find_path_conflicts(list_guest_paths(cluster))) == []


def test_the_list_matches_the_first_boot_program():
    """Compare the list with paths in the first-boot program, which does not import it."""
    source = "".join(path.read_text() for path in list_sources().values())
    created = list_firstboot_paths(
        data_directory="/data", wal_directory="/wal", mount_point="/disk", release=True
    )
    configured = {"/data", "/wal", "/disk", guest.STATE_DIRECTORY, guest.GATE}  # in member.json
    paths = (
        {landing.path for landing in created}
        - configured
        - {guest.get_wants_path("imagegen-firstboot.service")}
    )
    assert paths == {
        guest.RESULT,
        guest.DATASOURCES,
        guest.RELEASES,
        *guest.PROGRAMS,
        guest.get_wants_path("etcd.service"),
    }
    folder, _, name = guest.RESULT.rpartition("/")
    assert folder == guest.STATE_DIRECTORY
    assert f"""Path(config["state_dir"], "{name}")""" in source
    assert f'"{guest.DATASOURCES[1:]}"' in source
    assert f'f"{guest.RELEASES[1:]}/' in source
    assert 'f"usr/local/bin/{program.name}"' in source
    names = tuple(path.removeprefix("/usr/local/bin/") for path in guest.PROGRAMS)
    assert str(names).replace("'", '"') in source
    for script in (guest.INSTALL_SCRIPT, guest.START_SCRIPT):
        assert f'"{script.lstrip("/")}"' in source


EXTRA = "extra_user_data:\n  write_files:\n"

#: A spec with a conflict, the setting to change, and what the message has to name.
CONFLICTS = {
    "two keys with the same name": (
        "pki: {files: {server_key: k.pem, peer_key: k.pem}}\n",
        "pki.files.peer_key",
        ["/etc/etcd/k.pem", "(pki.files.server_key)", "(pki.files.peer_key)"],
    ),
    "a certificate instead of etcd's settings": (
        "pki: {directory: /etc/default, files: {server: etcd}}\n",
        "pki.files.server",
        ["/etc/default/etcd", "(pki.files.server)", "etcd's settings"],
    ),
    "a name that imagegen uses itself": (
        "pki: {files: {peer: client-crl.der}}\n",
        "pki.directory",
        ["/etc/etcd/client-crl.der", "(pki.files.peer)", "CRL"],
    ),
    "a certificate and its key in one file": (
        "pki: {layout: lab, files: {server: s.pem, server_key: s.pem}}\n",
        "pki.files.server_key",
        ["/etc/etcd/s.pem"],
    ),
    "a certificate instead of first boot's link to etcd": (
        "install: {mode: release, release: {version: 3.5.16, sha256: {amd64: " + "a1" * 32 + "}}}\n"
        "pki: {directory: /usr/local/bin, files: {ca: etcd}}\n",
        "pki.files.ca",
        ["/usr/local/bin/etcd", "(pki.files.ca)"],
    ),
    "certificates on the data disk": (
        DISK + "pki: {directory: /var/lib/etcd/pki}\n",
        "pki.directory",
        ["(data_disk.mount_point)", "/var/lib/etcd/pki/ca.pem, ", " and 5 more"],
    ),
    "certificates in the mount point of the data disk": (
        "data_disk: {device: /dev/vdb, mount_point: /srv/etcd}\npki: {directory: /srv/etcd}\n",
        "pki.directory",
        ["mounted at /srv/etcd", "/srv/etcd/ca.pem"],
    ),
    "a data disk that hides first boot's state": (
        "data_disk: {device: /dev/vdb, mount_point: /var/lib}\n",
        "data_disk.mount_point",
        ["mounted at /var/lib", "/var/lib/imagegen, /var/lib/imagegen/result.json, "],
    ),
    "a data disk that hides the program": (
        "data_disk: {device: /dev/vdb, mount_point: /usr/local}\n",
        "data_disk.mount_point",
        ["mounted at /usr/local", "/usr/local/lib/imagegen/"],
    ),
    "a data disk that hides SSH keys": (
        "data_disk: {device: /dev/vdb, mount_point: /home}\n",
        "data_disk.mount_point",
        ["mounted at /home", "/home/debian/.ssh, "],
    ),
    "data in the directory of etcd's releases": (
        "install: {mode: release, release: {version: 3.5.16, sha256: {amd64: " + "a1" * 32 + "}}}\n"
        "etcd: {data_directory: /opt/etcd}\n",
        "etcd.data_directory",
        ["/opt/etcd", "etcd's releases", "the etcd user"],
    ),
    "data in a user's home directory": (
        "users: [{name: ops}]\netcd: {data_directory: /home/ops}\n",
        "etcd.data_directory",
        ["/home/ops", "SSH keys", "the etcd user"],
    ),
    "a directory that is a file": (
        "pki: {directory: /etc/default/etcd}\n",
        "pki.directory",
        ["/etc/default/etcd", "etcd's settings", "/etc/default/etcd/ca.pem, "],
    ),
    "a data directory that is a file": (
        "pki: {directory: /var/lib, files: {ca: etcd}}\n",
        "etcd.data_directory",
        ["/var/lib/etcd", "(pki.files.ca)"],
    ),
    "an operator's file instead of imagegen's": (
        EXTRA + "    - {path: /etc//default/../hosts, content: x}\n",
        "extra_user_data.write_files[0]",
        ["/etc/hosts", "(extra_user_data.write_files[0])"],
    ),
    "text appended to one of imagegen's files": (
        EXTRA + "    - {path: /etc/default/etcd, content: x, append: true}\n",
        "extra_user_data.write_files[0]",
        ["/etc/default/etcd", "etcd's settings"],
    ),
    "an operator's file on the data disk": (
        DISK + EXTRA + "    - {path: /var/lib/etcd/a, content: x, defer: true}\n",
        "extra_user_data.write_files[0]",
        ["mounted at /var/lib/etcd", "/var/lib/etcd/a"],
    ),
    "an operator's file below their own mount": (
        "extra_user_data:\n  mounts: [[/dev/vdc, /srv]]\n"
        "  write_files: [{path: /srv/a, content: x}]\n",
        "extra_user_data.write_files[0]",
        ["(extra_user_data.mounts[0])", "/srv/a"],
    ),
    "an operator's mount that hides certificates": (
        "extra_user_data: {mounts: [[/dev/vdc, /etc/etcd]]}\n",
        "pki.directory",
        ["mounted at /etc/etcd", "/etc/etcd/ca.pem"],
    ),
}


@pytest.mark.parametrize("name", CONFLICTS)
def test_conflicts_are_errors(name):
    """Report one error with a hint, at the setting to change."""
    text, setting, values = CONFLICTS[name]
    [problem] = find_path_conflicts(list_guest_paths(make_cluster(SPEC + text)))
    assert problem.where == setting
    assert [value for value in values if value not in problem.what] == []
    assert problem.severity == "error"
    assert problem.hint


@pytest.mark.parametrize(
    "path",
    ["/var/lib", "/home", "/home/debian", "/etc", "/usr", "/var", "/opt", "/root", "/var/log"],
)
def test_system_directories_are_not_given_to_etcd(path):
    """Reject a data directory with other files, because first boot gives it to etcd's user."""
    [problem] = find_path_conflicts(
        list_guest_paths(make_cluster(f"{SPEC}etcd: {{data_directory: {path}}}\n"))
    )
    assert problem.where == "etcd.data_directory"
    assert problem.what.startswith(f"{path} ")


@pytest.mark.parametrize(
    "path", ["/srv/etcd", "/data", "/mnt/x", "/opt/etcd", "/opt/etcd-data", "/home/etcd"]
)
def test_a_directory_only_for_etcd_can_be_anywhere(path):
    """Accept the directory also on a data disk, and with a file that the operator adds."""
    for text in (
        f"etcd: {{data_directory: {path}}}\n",
        f"data_disk: {{device: /dev/vdb, mount_point: {path}}}\n",
        f"{EXTRA}    - {{path: {path}/backup.sh, content: x}}\netcd: {{data_directory: {path}}}\n",
    ):
        assert list(find_path_conflicts(list_guest_paths(make_cluster(SPEC + text)))) == []


FINE = {
    "data and log below the mount point": DISK + "etcd: {wal_directory: /var/lib/etcd/wal}\n",
    "one file that is appended to": EXTRA
    + "    - {path: /etc/motd, content: x}\n    - {path: /etc/motd, content: y, append: true}\n",
    "a file that comes after the mount": "extra_user_data:\n  mounts: [[/dev/vdc, /srv]]\n"
    "  write_files: [{path: /srv/a, content: x, defer: true}]\n",
    "a mount beside the data disk's": DISK
    + "extra_user_data: {mounts: [[/dev/vdc, /var/lib/e]]}\n",
    "swap, and what is no mount": "extra_user_data: {mounts: [[/dev/vdc, none, swap], [x], y]}\n",
    "directories of the system on disks of their own": "extra_user_data:\n"
    "  mounts: [[/dev/vdc, /home], [/dev/vdd, /var/log], [tmpfs, /tmp, tmpfs]]\n",
    "a data disk over an empty directory": "data_disk: {device: /dev/vdb, mount_point: /opt}\n",
    "certificates in the data directory": "pki: {directory: /var/lib/etcd/pki}\n",
    "one credential for both": "pki: {layout: lab}\n",
}


@pytest.mark.parametrize("name", FINE)
def test_valid_paths_are_not_reported(name):
    """Accept similar paths, and files that are written after a mount."""
    assert list(find_path_conflicts(list_guest_paths(make_cluster(SPEC + FINE[name])))) == []


def test_each_setting_with_a_conflict_is_reported():
    """Report all problems at once, each with the setting that fixes it."""
    text = DISK + "pki: {directory: /var/lib/etcd}\n" + EXTRA
    text += "    - {path: /var/lib/etcd/a, content: x}\n    - {path: /etc/hosts, content: x}\n"
    settings = [
        problem.where
        for problem in find_path_conflicts(list_guest_paths(make_cluster(SPEC + text)))
    ]
    assert sorted(settings) == [
        "extra_user_data.write_files[0]",
        "extra_user_data.write_files[1]",
        "pki.directory",
    ]


def test_rendering_rejects_two_files_with_one_path():
    """Raise an error even without the checks of a build."""
    cluster = make_cluster(SPEC + CONFLICTS["two keys with the same name"][0])
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    with pytest.raises(ProblemsError, match=r"/etc/etcd/k\.pem"):
        render_node(cluster, cluster.members[0], pki, Templates())


def test_the_mount_point_matches_the_spec():
    """Compare the mount point in the list with the spec."""
    text = (EXAMPLES / "hardened.yaml").read_text()
    cluster = make_cluster(text)
    [mount] = [path for path in list_guest_paths(cluster) if path.kind is GuestPathKind.MOUNT_POINT]
    assert yaml.safe_load(text)["data_disk"].get("mount_point", "/var/lib/etcd") == mount.path


def test_entries_that_add_no_file_do_not_hide_the_next():
    files = [
        "not an entry",
        {"content": "no path"},
        {"path": "/etc/hosts", "append": True},
        {"path": "/a", "defer": False},
        {"path": "a", "append": "yes"},
        {"path": "/b", "append": True, "defer": True},
    ]
    paths = list_written_paths({"write_files": files}, prefix="extra_user_data.")
    assert [(p.path, p.stage.name) for p in paths] == [("/a", "WRITTEN"), ("/b", "DEFERRED")]
    mounts = ["text", ["vdb"], ["vdb", None], ["vdc", "none"], ["vdd", "/srv"]]
    assert [point.path for point in list_mount_points({"mounts": mounts})] == ["/srv"]


@pytest.mark.parametrize(("count", "end"), [(3, "/a/2"), (4, "/a/2 and 1 more")])
def test_a_conflict_counts_the_paths_that_it_does_not_list(count, end):
    files = [{"path": path} for path in ("/a", *(f"/a/{number}" for number in range(count)))]
    [problem] = find_path_conflicts(list_written_paths({"write_files": files}))
    assert problem.what.endswith(end)
