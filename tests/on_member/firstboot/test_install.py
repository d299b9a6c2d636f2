"""When first boot tries the installation again, and which versions of etcd it accepts."""

from contextlib import nullcontext

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.firstboot.install import install
from tests.on_member.firstboot.surroundings import read_console, write


def test_an_error_of_apt_is_retried(config, progress, programs, clock):
    write(config, "usr/local/lib/imagegen/install-etcd.sh")
    programs.answer("/bin/sh", (100, "E: Failed to fetch"), (0, ""))
    programs.answer("etcd", (0, "etcd Version: 3.5.16"))
    install(config, progress)
    assert len(clock.pauses) == 1
    assert "installing: etcd-server" in read_console(config)
    assert "Failed to fetch" in read_console(config)


@pytest.mark.parametrize(
    ("version", "minimum", "fault"),
    [
        ("3.4.45", None, ""),
        ("3.5.0", None, "corrupt data"),
        ("3.5.2", None, "corrupt data"),
        ("3.5.3", "3.5.3", ""),
        ("3.5.3", "3.5.4", "older than 3.5.4"),
    ],
)
def test_versions(config, progress, programs, version, minimum, fault):
    programs.answer("etcd", (0, f"etcd Version: {version}"))
    config["install"]["minimum_version"] = minimum
    with pytest.raises(FailedError, match=fault) if fault else nullcontext():
        install(config, progress)
