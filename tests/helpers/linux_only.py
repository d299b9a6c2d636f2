"""A pytest plugin that skips the tests which need Linux on other systems, such as macOS."""

import sys

import pytest

#: Directories, files and single tests, by what they need.
LINUX_ONLY = {
    "the programs of a member, such as GNU install": (
        "tests/operations/data/test_backup_request.py::test_a_unit_that_systemd_has_skipped_is_a_failure",
        "tests/rollout/test_runner.py",
        "tests/operations/test_send_keys.py::test_only_a_complete_key_is_installed",
        "tests/operations/test_upgrade.py",
        "tests/docs/test_by_hand.py",
        "tests/documents/test_bootcmd.py",
        "tests/documents/test_cloud_config.py",
        "tests/documents/test_contents.py",
        "tests/documents/test_detached_seed.py",
        "tests/documents/test_install_script.py",
        "tests/first_boot/",
        "tests/helpers/test_guest_root.py",
        "tests/on_member/",
        "tests/packer/",
    ),
    "ulimit -v": ("tests/test_limits.py",),
    "workers that are forks": ("tests/base/test_parallel.py",),
    "namespaces or strace": (
        "tests/rollout/test_hosts.py",
        "tests/harness/test_base.py::test_namespaces",
        "tests/harness/virtual/",
        "tests/kubernetes/",
        "tests/lab/",
        "tests/ssh/test_member_access.py",
        "tests/machines/",
        "tests/real_clients/",
        "tests/real_etcd/",
        "tests/test_crashes.py",
        "tests/test_shares.py::test_sshfs_a_killed_restore_loses_nothing",
        "tests/test_shares.py::test_sshfs_a_linked_cluster_directory",
        "tests/test_shares.py::test_sshfs_two_restores_at_once",
    ),
    "loopback addresses other than 127.0.0.1": (
        "tests/operations/data/test_old_cluster_check.py",
        "tests/operations/certs/test_renew.py",
        "tests/operations/certs/test_revoke.py",
        "tests/harness/test_base.py::test_loopback",
        "tests/health/test_probe.py",
        "tests/store/test_history.py::test_history_commands",
        "tests/store/test_renamed.py",
        "tests/test_secrets.py",
    ),
    "/proc or /dev/full": (
        "tests/cli/test_cli.py::test_full_standard_output_is_reported",
        "tests/operations/test_membership.py::test_no_member_is_removed_if_its_seed_cannot_be_written",
        "tests/session/test_pinned_files.py::test_memory_for_a_large_bundle",
        "tests/store/test_store.py::test_directory_that_is_not_writable",
        "tests/store/test_store.py::test_files_are_synced_before_they_become_current",
    ),
}


def find_linux_need(test_id: str) -> str | None:
    """Return what a test needs that only Linux has."""
    return next((need for need, ids in LINUX_ONLY.items() if test_id.startswith(ids)), None)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if sys.platform == "linux":
        return
    for item in items:
        if need := find_linux_need(item.nodeid):
            item.add_marker(pytest.mark.skip(reason=f"needs Linux: {need}"))
