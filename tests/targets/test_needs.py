"""On every target, a machine has its size, starts with its host and runs apart from the others."""

import re

import pytest

from imagegen.cluster.hardware import MachineSize, size_machine
from imagegen.targets.target import list_targets
from tests.conftest import make_cluster
from tests.helpers.command import Run, spec_of

#: For each need: how the steps ask for it, and the targets' commands that provide it instead.
#: The sizes are those for a quota of 8 GiB.
NEEDS = {
    "2 cores and 10 GiB of memory": {
        "incus": r"limits.cpu=\S+:-2}.*limits.memory=\S+:-10240}MiB",
        "kubevirt": r"cores: 2\s.*guest: \"?10Gi",
        "libvirt": r"--memory \S+:-10240}\" --vcpus \S+:-2}",
        "multipass": r"--cpus 2 --memory 10240M",
        "proxmox": r"--memory \S+:-10240}\" --cores \S+:-2}",
        "qemu": r"-smp \S+:-2}\" -m \S+:-10240}",
        "vsphere": r"-c 2 -m 10240",
    },
    "38 GiB on each disk": {
        "ec2": r"gib=38\n.*VolumeSize=\$gib,VolumeType=gp3}",
        "gce": r"--boot-disk-size 38GB",
        "incus": r"root,size=\S+:-38GiB}",
        "libvirt": r"vol-resize [^\n]+:-38G}",
        "multipass": r"--disk 38G",
        "proxmox": r"disk_size=\S+:-38G}.*qm resize",
        "qemu": r"qemu-img resize [^\n]+:-38G}",
        "vsphere": r"-size 38G",
    },
    "start with its host": {
        "incus": r"boot.autostart=true",
        "kubevirt": r"runStrategy: Always",
        "libvirt": r"--autostart",
        "proxmox": r"--onboot 1",
        # Public clouds start their machines again without a setting.
        **dict.fromkeys(("azure", "digitalocean", "ec2", "gce", "hetzner", "linode", "oci"), ""),
    },
    "run on a different host": {
        "hetzner": r"--type spread.*--placement-group c ",
        "kubevirt": r"podAntiAffinity",
        "libvirt": r"URI_3-} \S+c-3/libvirt/virt-install.sh",
        "openstack": r"--policy anti-affinity c\n.*c-3/openstack/create-server --server-group c ",
        "proxmox": r"c-3 \S+NODE_3",
        "vsphere": r"HOST_3\" [^\n]+c-3\n.*-anti-affinity c-1 c-2 c-3",
    },
}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("target", [name for name, t in list_targets().items() if not t.dead_end])
def test_a_target_provides_each_need_or_asks_for_it(target, tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c") + "etcd: {quota: 8GiB}\n")
    steps = Run("build", "c.yaml", "--target", target, cwd=tmp_path).out
    files = (path for path in (tmp_path / "out").rglob("*") if path.is_file())
    everything = steps + "".join(path.read_text(errors="replace") for path in files)
    assert not re.search("<(cores|memory_mib|disk_gib)>", everything)
    for request, commands in NEEDS.items():
        if target in commands:
            is_provided = re.search(commands[target], everything, re.DOTALL)
            assert is_provided, request
        assert (request in steps) is (target not in commands)


@pytest.mark.parametrize(
    ("etcd", "memory_mib", "disk_gib"),
    [
        ("{}", 4096, 20),
        ("{quota: 512MiB}", 4096, 20),
        (f"{{settings: {{ETCD_QUOTA_BACKEND_BYTES: '{2**32}'}}}}", 6144, 26),
        ("{settings: {ETCD_QUOTA_BACKEND_BYTES: '-1'}}", 10240, 38),
    ],
)
def test_the_size_follows_the_quota(etcd, memory_mib, disk_gib):
    spec = make_cluster(f"{spec_of('c')}etcd: {etcd}\n").spec
    assert size_machine(spec) == MachineSize(cores=2, memory_mib=memory_mib, disk_gib=disk_gib)
