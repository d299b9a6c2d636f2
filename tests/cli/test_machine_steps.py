"""imagegen.cli.machine_steps: the printed steps lead to a running cluster on each platform."""

import re
from pathlib import Path

import pytest
import yaml

from imagegen.targets.target import load_target
from tests.helpers.command import KEY, Run, spec_of

SEND_KEYS = "imagegen member send-keys c.yaml"


def build(folder: Path, target: str, *flags: str, more: str = "") -> Run:
    (folder / "c.yaml").write_text(spec_of("c") + more)
    run = Run("build", "c.yaml", "--target", target, *flags, cwd=folder)
    assert run.status == 0, run.err
    return run


def list_commands(output: str) -> list[str]:
    return re.findall(r"(?m)^ {7}(\S.*)", output)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("target", ["azure", "gce", "hetzner", "linode", "oci"])
def test_each_machine_gets_its_address_its_data_disk_and_its_keys(target, tmp_path):
    disk = f"data_disk: {{device: {load_target(target).data_disk_device}}}\n"
    run = build(tmp_path, target, more=disk)
    commands = list_commands(run.out)
    for member in yaml.safe_load(spec_of("c"))["members"]:
        own = " ".join(command for command in commands if f" {member['name']}" in command)
        assert re.search(rf"\b{member['address']}\b", own)
        assert re.search("volume|disk", own)
    assert commands[-2:] == [SEND_KEYS, "imagegen status c.yaml --wait 15m"]
    assert not re.search(r"attach \S*keys.iso|--secrets|\[\[|same disk", run.out)
    assert "data_disk" not in run.err


@pytest.mark.parametrize(("target", "is_named"), [("ec2", False), ("generic", True)])
def test_keys_go_over_ssh_only_without_a_disk(target, is_named, tmp_path):
    assert (SEND_KEYS in build(tmp_path, target).out) is is_named


def test_a_platform_without_a_known_way_gets_no_files(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c") + "targets: [digitalocean]\n")
    for command in ("check", "build"):
        run = Run(command, "c.yaml", cwd=tmp_path)
        assert run.status == 1
        assert "a droplet's address is not known" in run.err
        assert "imagegen docs existing" in run.err
    assert not (tmp_path / "out").exists()


def test_multipass_gets_the_address_on_a_second_nic(tmp_path):
    launch = list_commands(build(tmp_path, "multipass").out)[1]
    netplan = yaml.safe_load((tmp_path / "out/c/members/c-1/multipass/netplan.yaml").read_text())
    nic = netplan["network"]["ethernets"]["etcd"]
    assert f"mode=manual,mac={nic['match']['macaddress']}" in launch
    assert nic["addresses"] == [f"{yaml.safe_load(spec_of('c'))['members'][0]['address']}/24"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "step"),
    [
        ("incus", "incus config unset c-2 cloud-init.user-data"),
        ("kubevirt", "Do not delete the Kubernetes Secrets"),
        ("libvirt", "c.c-2.seed.iso"),
        ("oci", "open ports 22, 2379 and 2380"),
        ("xcp-ng", "xe vm-cd-add vm=c-2 cd-name=c.c-2.seed.iso"),
    ],
)
def test_a_platform_has_its_own_step(target, step, tmp_path):
    assert step in build(tmp_path, target).out


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "more", "warning"),
    [
        ("azure", "data_disk: {device: /dev/nvme1n1}", "may be a temporary disk"),
        ("azure", "data_disk: {device: /dev/sdb}", "may be a temporary disk"),
        ("ec2", "data_disk: {device: /dev/nvme1n1}", "for example /dev/sdg"),
        ("gce", "distribution: debian-13", "do not have cloud-init"),
        ("multipass", "data_disk: {device: /dev/sdb}", "cannot attach a data disk"),
        (
            "incus",
            "data_disk: {device: /dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_incus_etcd-data}",
            "each hyphen in the",
        ),
    ],
)
def test_a_setting_that_fails_on_the_platform_causes_a_warning(target, more, warning, tmp_path):
    assert warning in build(tmp_path, target, more=f"{more}\n").err


@pytest.mark.slow
def test_a_replaced_member_gets_the_steps_of_its_platform(simulated):
    simulated.imagegen(
        "build", "cluster.yaml", "--force", "--target", "hetzner", "--forget", "target"
    )
    simulated.power_off("b")
    commands = list_commands(simulated.imagegen("member", "replace", "cluster.yaml", "b"))
    assert [command.split()[:3] for command in commands] == [
        ["ssh-keygen", "-R", "192.0.2.12"],
        ["hcloud", "placement-group", "describe"],
        ["hcloud", "server", "create"],
        ["hcloud", "server", "attach-to-network"],
        ["hcloud", "server", "poweron"],
        ["imagegen", "member", "send-keys"],
        ["imagegen", "certs", "renew"],
        ["imagegen", "certs", "revoke"],
    ]
    assert all("--member b" in command for command in commands[-3:])


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "command"),
    [("libvirt", "virsh autostart --disable b"), ("proxmox", 'qm set "$OLD_VMID" --onboot 0')],
)
def test_a_replaced_machine_no_longer_starts_with_its_host(target, command, simulated):
    simulated.imagegen("build", "cluster.yaml", "--force", "--target", target, "--forget", "target")
    simulated.power_off("b")
    assert command in list_commands(simulated.imagegen("member", "replace", "cluster.yaml", "b"))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("target", ["nocloud-iso", "nocloud-dir", "libvirt", "proxmox", "vsphere"])
def test_the_steps_name_every_file_with_private_keys_of_members(target, tmp_path):
    removal = build(tmp_path, target).out.partition("contain private keys: ")[2]
    files = [path for path in (tmp_path / "out").rglob("*") if path.is_file()]
    with_keys = [str(p.relative_to(tmp_path)) for p in files if KEY.encode() in p.read_bytes()]
    own = [name.replace("c-1", "NAME") for name in with_keys if "c-1" in name]
    assert own
    assert [name for name in own if name not in removal] == []


def test_google_gets_ssds(tmp_path):
    disk = f"data_disk: {{device: {load_target('gce').data_disk_device}}}\n"
    create = list_commands(build(tmp_path, "gce", more=disk).out)[1]
    assert re.search(r"--boot-disk-type \S*pd-ssd.* --create-disk \S*type=\S*pd-ssd", create)


@pytest.mark.parametrize(
    ("target", "script"), [("libvirt", "virt-install.sh"), ("proxmox", "create.sh")]
)
def test_the_reservation_has_the_mac_address_of_the_script(target, script, tmp_path):
    table, _, steps = build(tmp_path, target).out.partition("Next:")
    [mac] = re.findall(r"reserve 10.0.0.2 for (\S+)", steps.partition(script)[0])
    assert mac in table
    assert f"macs=({mac})" in (tmp_path / "out/c/members/c-2" / target / script).read_text()


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "network", "count"),
    [
        *((target, "{dhcp: true}", 3) for target in ("hyper-v", "nocloud-iso", "vsphere")),
        ("ec2", "{dhcp: true}", 0),
        ("libvirt", "{prefix: 24}", 0),
    ],
)
def test_only_the_operators_dhcp_server_needs_reservations(target, network, count, tmp_path):
    assert build(tmp_path, target, more=f"network: {network}").out.count(" reserve ") == count


def test_the_steps_for_kubevirt_cover_restarts_drains_and_harvester(tmp_path):
    run = build(tmp_path, "kubevirt", more="network: {dhcp: true}\n")
    assert (
        run.out.count("a mac in the spec, and build again with --force")
        == run.out.count("reserve")
        > 0
    )
    assert "one more node than etcd has members" in run.out
    assert "kustomize" not in run.out
    assert "networkName as NAMESPACE/c." in next(tmp_path.rglob("vm.yaml")).read_text()


def test_later_machines_on_kubevirt_get_their_disks_from_a_copy(simulated):
    simulated.imagegen("build", "--target", "kubevirt", "--force")
    simulated.stop("c")
    simulated.etcd.pass_time(30)
    replacement = simulated.imagegen("member", "replace", "cluster.yaml", "c")
    for steps in (
        replacement,
        simulated.imagegen("build", "--new-cluster", "--force", "--offline"),
    ):
        assert "a kustomize patch or a copy" in steps


def test_multipass_names_the_gateway_and_further_nics(tmp_path):
    nic = "{mac: '52:54:00:f1:00:0b', addresses: [10.241.0.11/24]}"
    (tmp_path / "cluster.yaml").write_text(
        "cluster: c\nnetwork: {prefix: 24, gateway: 10.240.0.1}\n"
        f"members: [{{name: a, address: 10.240.0.11, mac: '52:54:00:f0:00:0b', nics: [{nic}]}}]"
    )
    run = Run("build", "--target", "multipass", cwd=tmp_path)
    assert "have no effect: network.gateway, nics.addresses\n" in run.err


@pytest.mark.parametrize(
    ("target", "words"), [("openstack", "SECURITY_GROUP"), ("oci", "all other metadata")]
)
def test_the_steps_name_what_the_platform_would_block(target, words, tmp_path):
    assert words in build(tmp_path, target).out


def test_a_web_server_is_needed_until_cloud_init_is_disabled(tmp_path):
    flags = ("--seed-url", "https://a.test", "--secrets", "embed", "--allow-secrets-over-network")
    steps = build(tmp_path, "nocloud-dir", *flags).out
    assert "--seed-url" not in steps
    assert "at every boot" in steps
    assert "sudo touch /etc/cloud/cloud-init.disabled" in list_commands(steps)


def test_a_later_build_does_not_call_served_seeds_unused(simulated):
    flags = ("--seed-url", "https://a.test", "--secrets", "embed", "--allow-secrets-over-network")
    simulated.imagegen("status")
    steps = simulated.imagegen("build", "--target", "nocloud-dir", "--force", *flags)
    assert steps.index("at every boot") < steps.index("To delete them")


@pytest.mark.parametrize(
    ("target", "pattern", "exists"),
    [
        ("incus", "by-id/scsi-*_incus_data", True),
        ("incus", "by-id/scsi-*_incus_other", False),
        ("qemu", "by-path/*-lun-1", False),
        ("qemu", "by-path/pci-*:05.0", True),
    ],
)
def test_a_pattern_is_compared_with_the_platforms_disk(target, pattern, exists, tmp_path):
    run = build(tmp_path, target, more=f"data_disk: {{device: '/dev/disk/{pattern}'}}")
    assert ("not exist" not in run.err) is exists
