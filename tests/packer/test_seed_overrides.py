"""packer/scripts/seed_overrides.py, compared with what cloud-init does with a seed."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.helpers.cloud_init import VERSIONS, run_in
from tests.packer.images import run_script, write_files

pytestmark = pytest.mark.programs

CONFIG = "etc/cloud/cloud.cfg.d/80-site.cfg"
GRUB = "boot/grub/grub.cfg"
DS_IDENTIFY = "etc/cloud/ds-identify.cfg"
RENDERERS = "system_info:\n  default_user: {name: admin}\n  network:\n    renderers: [networkd]\n"
MENU = "menuentry Debian {\n\tlinux\t/boot/vmlinuz root=/dev/vda1 ro%s quiet\n}\n"

#: The file, its text with an override, and its text afterwards. ROOT is the image's root.
OVERRIDES = {
    "network": (CONFIG, "network: {config: disabled}\n", None),
    "network among other keys": (
        CONFIG,
        f"# Site\nnetwork:\n  version: 2\n  ethernets:\n    ens3: {{}}\n\n# Users\n{RENDERERS}",
        f"# Site\n\n# Users\n{RENDERERS}",
    ),
    "quoted key, no last newline": (CONFIG, "a: 1\n'network' :\n  config: disabled", "a: 1\n"),
    "JSON": (
        CONFIG,
        '{"network": {"config": "disabled"},\n "datasource_list": ["NoCloud", "None"]}',
        "datasource_list: [NoCloud, None]\n",
    ),
    "merge key": (CONFIG, "a: 1\n<<: {network: {config: disabled}}\n", "a: 1\n"),
    "duplicate key": (CONFIG, "network: {}\nnetwork: {config: disabled}\nb: 2\n", "b: 2\n"),
    "main file": ("etc/cloud/cloud.cfg", "a: 1 # one\ndatasource_list: [VMware]\n", "a: 1 # one\n"),
    "NoCloud in a comment": (CONFIG, "a: 1\ndatasource_list: [None] # not NoCloud\n", "a: 1\n"),
    "nested list": (CONFIG, "site:\n  a: 1\n  datasource_list: [OVF]\n", "site:\n  a: 1\n"),
    "seedfrom": (
        CONFIG,
        "datasource:\n  Ec2: {timeout: 5}\n  NoCloud:\n    seedfrom: file://ROOT/other/\n",
        "datasource:\n  Ec2: {timeout: 5}\n",
    ),
    "documents": (
        CONFIG,
        "datasource:\n  NoCloud:\n    user-data: |\n      #cloud-config\n"
        "    meta-data: {instance-id: other}\na: 1\n",
        "a: 1\n",
    ),
    "label": (CONFIG, "datasource: {NoCloud: {fs_label: null}}\n", None),
    "host name": (CONFIG, "preserve_hostname: true\nssh_pwauth: false\n", "ssh_pwauth: false\n"),
    "ds-identify": (DS_IDENTIFY, "datasource: VMware\n", None),
    "ds-identify policy": (DS_IDENTIFY, "# Site\npolicy: 'disabled'\n", "# Site\n"),
    "ds": (GRUB, MENU % " ds=vmware", MENU % ""),
    "ci.ds": (GRUB, MENU % " ci.ds=OpenStack", MENU % ""),
    "escaped seedfrom": (GRUB, MENU % r" ds=nocloud\;s=file://ROOT/other/", MENU % ""),
    "quoted seedfrom": (GRUB, MENU % ' ds="nocloud;s=file://ROOT/other/"', MENU % ""),
    "policy": (GRUB, MENU % " ci.di.policy=disabled", MENU % ""),
    "network-config": (GRUB, MENU % " network-config=disabled", MENU % ""),
}  # fmt: skip

HARMLESS = {
    "renderers": (CONFIG, RENDERERS),
    "default host name": (CONFIG, "preserve_hostname: false\n"),
    "list with NoCloud": (CONFIG, "datasource_list: [ ConfigDrive, NoCloud, None ]\n"),
    "list on several lines": (CONFIG, "datasource_list:\n  - NoCloud\n  - None\n"),
    "comments": (CONFIG, "# network: {config: disabled}\n# datasource_list: [None]\n"),
    "a file's content": (CONFIG, "write_files:\n- path: /a\n  content: |\n    network: {}\n"),
    "another suffix": (f"{CONFIG}.orig", "network: {config: disabled}\n"),
    "usual label": (CONFIG, "datasource: {NoCloud: {fs_label: CIDATA}}\n"),
    "ds-identify": (DS_IDENTIFY, "datasource: NoCloud\npolicy: search,notfound=disabled\n"),
    "similar options": (GRUB, MENU % " mds=full ci.di.policy=search,notfound=disabled"),
    "commented option": (GRUB, "# ds=vmware\n" + MENU % ""),
}

# Runs ds-identify and the datasource on a machine whose only disk is a seed.
_SEED_APPLIES = """
import pathlib, subprocess, cloudinit
from cloudinit import dmi, stages
from cloudinit.net import cmdline
from cloudinit.sources.DataSourceNoCloud import DataSourceNoCloud
root, options = json.load(sys.stdin)
for directory in ("proc", "run/cloud-init"):
    os.makedirs(f"{root}/{directory}", exist_ok=True)
pathlib.Path(root, "proc/cmdline").write_text(options + "\\n")
os.environ["DEBUG_PROC_CMDLINE"] = options
identify = '''. "$0"
    blkid() { printf 'DEVNAME=/dev/sr0\\\\nLABEL=cidata\\\\nTYPE=iso9660\\\\n'; }
    detect_virt() { _RET=kvm; }
    dmi_decode() { _RET=; }
    main --force'''
script = pathlib.Path(cloudinit.__file__).parents[3] / "cloud-init/ds-identify"
identified = subprocess.run(["sh", "-c", identify, script], capture_output=True,
    env={"PATH": os.environ["PATH"], "PATH_ROOT": root, "DI_MAIN": "noop"})
config = util.mergemanydict([
    util.read_conf(f"{root}/run/cloud-init/cloud.cfg"),
    util.read_conf_with_confd(f"{root}/etc/cloud/cloud.cfg"),
])
dmi.read_dmi_data = lambda key: None
cmdline.read_initramfs_config = lambda: None
DataSourceNoCloud._get_devices = lambda _, label: ["seed"] * (label.lower() == "cidata")
util.mount_cb = lambda device, callback, data: callback(f"{root}/seed/", data)
paths = helpers.Paths({"cloud_dir": f"{root}/state", "run_dir": f"{root}/run"})
init = stages.Init()
init._cfg, init._paths = config, paths
init.datasource = source = DataSourceNoCloud(config, None, paths)
result = bool(
    identified.returncode == 0
    and "NoCloud" in config["datasource_list"]
    and source._get_data()
    and source.get_instance_id() == "member"
    and "member" in util.decode_binary(source.userdata_raw)
    and init._find_networking_config()[0] == source.network_config
    and not config.get("preserve_hostname")
)
"""


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return an image with a member's seed in /seed, and other documents in /other."""
    files = {
        "etc/cloud/cloud.cfg": "users: [default]\n",
        GRUB: MENU % "",
        "seed/meta-data": "instance-id: member\n",
        "seed/user-data": "#cloud-config\nhostname: member\n",
        "seed/network-config": "version: 2\nethernets: {eth0: {dhcp4: true}}\n",
        "other/meta-data": "instance-id: other\n",
        "other/user-data": "#cloud-config\n",
    }
    write_files(tmp_path, files)
    return tmp_path


def seed_applies(version: str, root: Path) -> bool:
    """Tell whether cloud-init uses all documents of the seed when the image boots."""
    (line,) = (line for line in (root / GRUB).read_text().splitlines() if "vmlinuz" in line)
    options = " ".join(shlex.split(line)[2:])
    return run_in(version, _SEED_APPLIES, json.dumps([str(root), options]).encode())


def run_command(command: str, root: Path, **env: str) -> str:
    done = run_script("seed_overrides.py", command, root, **env)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.mark.parametrize("case", OVERRIDES)
def test_only_the_override_is_removed(root: Path, case: str) -> None:
    name, before, after = OVERRIDES[case]
    write_files(root, {name: before})
    assert run_command("list", root).startswith(f"/{name}: ")
    assert f"/{name}" in run_command("remove", root)
    assert ((root / name).read_text() if (root / name).exists() else None) == after
    assert not run_command("list", root)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("case", OVERRIDES)
def test_cloud_init_uses_the_seed_only_after_the_removal(root: Path, case: str, version: str):
    name, before, _ = OVERRIDES[case]
    write_files(root, {name: before.replace("ROOT", str(root))})
    # cloud-init 22.4 does not yet select a datasource by ds=.
    assert seed_applies(version, root) is ((case, version) == ("ds", "22.4"))
    run_command("remove", root)
    assert seed_applies(version, root)


@pytest.mark.parametrize("case", HARMLESS)
def test_other_settings_are_kept(root: Path, case: str) -> None:
    name, text = HARMLESS[case]
    write_files(root, {name: text})
    assert not run_command("remove", root) + run_command("list", root)
    assert (root / name).read_text() == text


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("case", HARMLESS)
def test_cloud_init_uses_the_seed_with_other_settings(root: Path, case: str, version: str) -> None:
    write_files(root, dict([HARMLESS[case]]))
    assert seed_applies(version, root)


@pytest.mark.parametrize(
    ("assigned", "remaining"),
    [
        ('"ds=vmware"', []),
        ('"ds=vmware quiet cloud-init=disabled"', ["quiet"]),
        (r'"quiet ds=nocloud\;s=http://192.0.2.1/"', ["quiet"]),
        ("'quiet ds=nocloud;s=http://192.0.2.1/ splash'", ["quiet", "splash"]),
        (r'"quiet ds=\"nocloud;s=http://192.0.2.1/\""', ["quiet"]),
        (r'"quiet \"ds=nocloud;s=http://192.0.2.1/\" splash"', ["quiet", "splash"]),
        ("\"quiet 'ds=nocloud;s=http://192.0.2.1/'\"", ["quiet"]),
        ("ds=vmware; true", []),
    ],
)
def test_the_settings_of_grub_remain_valid(root: Path, assigned: str, remaining: list[str]) -> None:
    """Otherwise the next kernel update would restore the option, or fail."""
    name = "etc/default/grub.d/50-site.cfg"
    write_files(root, {name: f"GRUB_CMDLINE_LINUX={assigned}\n"})
    run_command("remove", root)
    options = subprocess.check_output(
        ["sh", "-ec", '. "$0"; printf %s "$GRUB_CMDLINE_LINUX"', root / name], text=True
    )
    assert [option for option in shlex.split(options) if option] == remaining


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (GRUB, MENU % " ip=dhcp"),
        (GRUB, MENU % " cc:{datasource_list: [OVF]} end_cc"),
        ("boot/grub/grubenv", "# GRUB Environment Block\nkernelopts=ro ds=vmware\n####"),
        ("etc/systemd/system.conf", "DefaultEnvironment=KERNEL_CMDLINE=cloud-init=disabled\n"),
        (CONFIG, "## template: jinja\n{% if v1 %}\nnetwork: {config: disabled}\n{% endif %}\n"),
        (CONFIG, "note: |\n  datasource_list: [OVF]\n"),
    ],
)
def test_what_cannot_be_removed_safely_is_reported(root: Path, name: str, text: str) -> None:
    write_files(root, {name: text})
    assert not run_command("remove", root)
    assert (root / name).read_text() == text
    assert run_command("manual", root).startswith(f"/{name}: ")
    assert run_command("list", root) == run_command("manual", root)


def test_the_user_data_of_an_installer_is_removed_but_not_printed(root: Path) -> None:
    datasource = {"None": {"userdata_raw": "#cloud-config\npassword: secret\n"}}
    config = {"datasource": datasource, "datasource_list": ["None"]}
    write_files(root, {CONFIG: yaml.safe_dump(config)})
    assert "secret" not in run_command("list", root) + run_command("remove", root)
    assert not (root / CONFIG).exists()


def test_the_configured_directory_is_searched(root: Path) -> None:
    files = {"etc/cloud/cloud.cfg": "conf_d: /etc/site\n", "etc/site/a.cfg": "allow_userdata: no\n"}
    write_files(root, files)
    assert run_command("list", root) == "/etc/site/a.cfg: allow_userdata\n"


def test_an_absolute_link_is_followed_within_the_image(root: Path) -> None:
    write_files(root, {"srv/site.cfg": "a: 1\nnetwork: {config: disabled}\n"})
    (root / CONFIG).parent.mkdir()
    (root / CONFIG).symlink_to("/srv/site.cfg")
    run_command("remove", root)
    assert (root / "srv/site.cfg").read_text() == "a: 1\n"


def test_a_template_for_vsphere_must_also_accept_guestinfo(root: Path) -> None:
    write_files(root, {CONFIG: "datasource_list: [NoCloud, None]\n"})
    assert not run_command("list", root)
    assert "datasource_list" in run_command("list", root, SEED_DATASOURCES="NoCloud VMware")
