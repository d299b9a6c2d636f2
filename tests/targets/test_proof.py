"""`imagegen targets` says which platforms are only simulated, and its JSON keeps its values."""

import json

from tests.helpers.command import Run

PROOFS = {
    "booted": "config-drive ec2 existing gce hetzner libvirt nocloud-dir nocloud-iso openstack"
    " proxmox qemu vsphere",
    "client": "azure incus linode oci terraform",
    "files": "cloudstack digitalocean generic hyper-v kubevirt multipass nutanix xcp-ng",
}
SIMULATED = "azure ec2 gce hetzner linode oci openstack proxmox terraform vsphere"


def test_each_target_keeps_its_proof_in_json(tmp_path):
    targets = json.loads(Run("targets", "--json", cwd=tmp_path).out)
    expected = {name: proof for proof, names in PROOFS.items() for name in names.split()}
    assert {target["name"]: target["proof"] for target in targets} == expected
    assert [target["name"] for target in targets if target["simulated"]] == SIMULATED.split()


def test_the_table_and_the_details_name_a_simulation(tmp_path):
    rows = Run("targets", cwd=tmp_path).out.splitlines()
    assert [row.split()[0] for row in rows if "in simulation" in row] == SIMULATED.split()
    assert "proof: booted in simulation" in Run("targets", "proxmox", cwd=tmp_path).out
