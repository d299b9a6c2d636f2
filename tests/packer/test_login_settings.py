"""verify.sh warns of an image whose members could not be maintained, and still passes it."""

import pytest

from tests.packer.images import create_sealed_image, run_script, write_files

pytestmark = pytest.mark.programs

SSHD, PART = "etc/ssh/sshd_config", "etc/ssh/sshd_config.d/10-site.conf"
CLOUD = "etc/cloud/cloud.cfg.d/99-site.cfg"


def verify(folder, files):
    """Return the warnings and the last line for an image with these files; None deletes one."""
    image = create_sealed_image(folder)
    write_files(image, {SSHD: "Include /etc/ssh/sshd_config.d/*.conf\nUsePAM yes\n"})
    for name, text in files.items():
        if text is None:
            (image / name).unlink()
        else:
            write_files(image, {name: text})
    done = run_script("verify.sh", image)
    assert done.returncode == 0, done.stderr
    return done.stderr, done.stdout


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("usr/bin/sudo", None),
        ("usr/sbin/sshd", None),
        ("usr/lib/systemd/system/ssh.service", "[Service]"),
        (SSHD, "UsePAM yes\nAllowUsers packer"),
        (SSHD, "PermitRootLogin no"),
        (PART, "UsePAM no"),
        ("etc/nologin", ""),
        ("etc/ssh/sshd_not_to_be_run", ""),
        ("etc/hosts.deny", "# ALL: PARANOID\nALL: ALL"),
        ("etc/security/access.conf", "-:ALL EXCEPT build:ALL"),
        ("etc/sudoers", "Defaults noexec"),
        (CLOUD, "allow_public_ssh_keys: false"),
        (PART, "  allowgroups=admins # only"),
        (PART, "DenyUsers root debian"),
        (PART, "Match User a\nMatch all\nPubkeyAuthentication no"),
        (PART, "AuthenticationMethods publickey,password"),
        ("etc/sudoers", "Defaults env_reset, requiretty"),
        ("etc/sudoers.d/site", "%sudo ALL=(ALL) ALL"),
        (CLOUD, "users: []"),
        (CLOUD, "system_info: {default_user: {sudo: null}}"),
        ("etc/imagegen-image.json", '{"etcd": "3.3.25"}'),
        ("etc/shadow", "root:$y$hash:1::::::"),
    ],
)
def test_a_warning_names_the_file_and_is_counted(tmp_path, name, text):
    warnings, result = verify(tmp_path, {name: text})
    assert f"/{name}" in warnings
    assert warnings.count("hint:") == result.split().count("1") == 1
    assert "no obstacle" not in result


def test_harmless_settings_get_no_warning(tmp_path):
    files = {
        PART: "#AllowUsers a\nDenyUsers root\nPubkeyAuthentication yes\nPubkeyAuthentication no\n"
        "Match User files\nForceCommand internal-sftp\n",
        "etc/sudoers": "Defaults !requiretty\n%sudo ALL=(ALL) ALL\n@includedir /etc/sudoers.d\n",
        "etc/imagegen-image.json": '{"etcd": "3.4.23"}',
        CLOUD: "users: [default]",
    }
    warnings, result = verify(tmp_path, files)
    assert not warnings
    assert "no obstacle" in result
