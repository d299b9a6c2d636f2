"""Test tests.helpers.guest_root. The scripts only print, in case the helper is broken."""

import pytest

from tests.helpers.guest_root import GuestRoot


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("/etc/etcd/key.pem", "ROOT/etc/etcd/key.pem"),
        ("'/var/lib/cloud'", "ROOT/var/lib/cloud"),
        ("--file=/dev/console", "--file=ROOT/dev/console"),
        ("${UNSET:-/usr/local/bin}", "ROOT/usr/local/bin"),
        ("/var/run/etc", "ROOT/var/run/etc"),
        ("/dev/null", "/dev/null"),
        ("/usr/bin/env", "/usr/bin/env"),
        ("https://etc.test/var", "https://etc.test/var"),
    ],
)
def test_absolute_paths_are_moved(word, expected, tmp_path):
    done = GuestRoot(tmp_path).run(f"echo {word}")
    assert done.stdout.strip() == expected.replace("ROOT", str(tmp_path))


def test_services_of_this_machine_are_out_of_reach(tmp_path):
    done = GuestRoot(tmp_path).run("systemctl --version")
    assert (done.returncode, done.stderr) == (127, "systemctl is not available in this test\n")
