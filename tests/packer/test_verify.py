"""packer/scripts/verify.sh, for a sealed image and for a base image."""

from pathlib import Path

import pytest

from tests.packer.images import (
    PASSWD,
    PRIVATE_KEY,
    create_sealed_image,
    create_system,
    run_in_system,
    run_script,
    write_files,
)
from tests.packer.leftovers import LEFTOVERS

pytestmark = pytest.mark.programs

SNAKEOIL = "/etc/ssl/private/ssl-cert-snakeoil.key"
USER = {"etc/passwd": f"{PASSWD}ops:x:1001:1001::/home/ops:/bin/sh\n", "home/ops/.profile": ""}


@pytest.fixture
def image(tmp_path: Path) -> Path:
    return create_sealed_image(tmp_path / "an image")


def test_verify_accepts_a_clean_image(image: Path) -> None:
    done = run_script("verify.sh", image)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("leftover", LEFTOVERS)
def test_verify_reports_a_leftover_file(image: Path, leftover: str) -> None:
    """Each file is reported with its path and kind."""
    text, kind = LEFTOVERS[leftover]
    write_files(image, {leftover: text})
    done = run_script("verify.sh", image)
    assert done.returncode == 1
    assert kind in done.stderr
    # A folder that must be empty is reported with its first entry.
    assert leftover.split("/")[1] in done.stderr
    assert "1 problems" in done.stderr


def test_verify_reports_all_problems_at_once(image: Path) -> None:
    write_files(image, {leftover: text for leftover, (text, _) in LEFTOVERS.items()})
    with (image / "etc/passwd").open("a") as passwd:
        passwd.write("packer:x:1000:1000::/home/packer:/bin/bash\n")
    (image / "usr/bin/etcd").unlink()
    (image / "etc/imagegen-image.json").unlink()
    stderr = run_script("verify.sh", image).stderr
    assert f"{len(LEFTOVERS) + 3} problems" in stderr
    assert "user: packer" in stderr
    assert "etcd is missing" in stderr


def test_verify_accepts_the_build_user_during_the_build(image: Path) -> None:
    write_files(image, {"home/packer/.profile": ""})
    write_files(image, {"etc/sudoers.d/90-cloud-init-users": "packer ALL=(ALL) ALL\n"})
    with (image / "etc/passwd").open("a") as passwd:
        passwd.write("packer:x:1000:1000::/home/packer:/bin/bash\n")
    assert run_script("verify.sh", image, BUILD_USER="packer").returncode == 0
    assert run_script("verify.sh", image).returncode == 1
    assert run_script("verify.sh", image, BUILD_USER="other").returncode == 1


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        (USER, "`userdel --remove ops`, or add ops to KEEP_USERS"),
        ({SNAKEOIL[1:]: PRIVATE_KEY}, "make-ssl-cert"),
        ({"opt/my agent/key.pem": PRIVATE_KEY}, "`rm '/opt/my agent/key.pem'`"),
        ({"etc/kernel/cmdline": "ro ip=dhcp\n"}, "remove this setting"),
    ],
)
def test_a_base_image_is_refused_with_a_remedy(image: Path, files: dict[str, str], remedy: str):
    write_files(image, files)
    done = run_script("verify.sh", "--base-image", image)
    assert done.returncode == 1
    assert remedy in done.stderr
    assert "before prepare-image.sh, or in prepare_scripts" in done.stderr


def test_a_key_from_the_installation_has_a_remedy_that_runs_after_it(image: Path) -> None:
    write_files(image, {SNAKEOIL[1:]: PRIVATE_KEY})
    stderr = run_script("verify.sh", image).stderr
    assert f"`rm '{SNAKEOIL}'`" in stderr
    assert "extra_scripts" in stderr


def test_users_and_keys_can_be_kept(image: Path) -> None:
    write_files(image, {**USER, SNAKEOIL[1:]: PRIVATE_KEY})
    done = run_script("verify.sh", image, KEEP_USERS="admin ops", KEEP_KEYS=SNAKEOIL)
    assert done.returncode == 0, done.stderr
    others = run_script("verify.sh", image, KEEP_USERS="devops", KEEP_KEYS="/etc/ssl")
    assert "3 problems" in others.stderr


def test_a_base_image_may_have_what_seal_removes(tmp_path: Path) -> None:
    system = create_system(tmp_path)
    keys = (
        *("etc/ssh/ssh_host_ed25519_key", "etc/etcd/a", "etc/imagegen/a", "var/lib/cloud/a"),
        *("var/lib/etcd/a", "var/lib/imagegen/a", "var/log/a", "var/tmp/a"),
    )
    write_files(system, dict.fromkeys(keys, PRIVATE_KEY))
    write_files(system, {"etc/cloud/ds-identify.cfg": "datasource: OVF\n"})
    done = run_in_system(system, "cd /scripts; ./check-base-image.sh; ./seal.sh; ./verify.sh")
    assert done.returncode == 0, done.stderr


def test_verify_runs_etcd_as_user_etcd(tmp_path: Path) -> None:
    system = create_system(tmp_path / "root")
    assert run_in_system(system, "/scripts/verify.sh").returncode == 0
    assert "setpriv --reuid=etcd" in (system / "calls").read_text()
    write_files(system, {".sbin/setpriv": "#!/bin/sh\necho Permission denied; exit 126\n"})
    done = run_in_system(system, "/scripts/verify.sh")
    assert "user etcd cannot run /usr/local/bin/etcd: Permission denied" in done.stderr
