"""vSphere: guestinfo values for cloud-init's datasource VMware, and a script that sets them.

``guestinfo.metadata`` contains instance-id, local-hostname and network-config
(docs.cloud-init.io, reference/datasources/vmware). cloud-init reads it at every boot, and
user-data too: without it, Debian's images write ``/etc/hosts`` again, without the members, and an
interrupted first boot cannot continue. cloud-init's own ``redact`` deletes user-data before it is
applied, so imagegen does not use it. Embedded private keys are deleted from guestinfo once first
boot is complete, and a file in ``/etc/cloud/cloud.cfg.d`` keeps the settings for later boots. No
primary source states whether the deletion persists over a power cycle.

Any process in the guest can read guestinfo: ``vmware-rpctool 'info-get guestinfo.userdata'``
needs no privileges unless the machine's ``guest_rpc.rpci.auth.cmd.info-get`` requires
them, and then cloud-init's own request can fail (vmware/open-vm-tools#288, #690). Any vCenter user
who can view the machine's settings can read it as well. Private keys are therefore on a separate
disk by default.
"""

import json
from dataclasses import replace
from typing import Any

from imagegen.base.yaml import format_yaml_scalar, load_trusted_yaml
from imagegen.cluster.hardware import list_mac_addresses
from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.plain_config import check_plain_support
from imagegen.media.encodings import Encoding, encode_document
from imagegen.specification.distributions import get_cloud_init_version
from imagegen.specification.secrets import Secrets
from imagegen.targets.needs import Need
from imagegen.targets.rendering import render_script
from imagegen.targets.target import (
    Exposure,
    KeysDisk,
    Payload,
    PayloadOptions,
    Proof,
    SizeLimit,
    Target,
)

#: Settings in user-data that cloud-init applies at every boot.
_LASTING = (
    *("bootcmd", "fqdn", "growpart", "hostname", "manage_etc_hosts"),
    *("prefer_fqdn_over_hostname", "preserve_hostname", "resize_rootfs"),
)
_LASTING_PATH = "/etc/cloud/cloud.cfg.d/98-imagegen.cfg"
#: This version of cloud-init tries datasource VMware before OVF (canonical/cloud-init#5912).
_GUESTINFO_BEFORE_OVF = (25, 1)


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return both values, encoded for guestinfo, and the script."""
    if documents.secrets == Secrets.EMBED:
        documents = add_redaction(documents)
    metadata = load_trusted_yaml(documents.meta_data)
    if (network := load_trusted_yaml(documents.network_config)) is not None:
        metadata["network"] = network
    values = {
        "metadata": encode_document(json.dumps(metadata, indent=1).encode(), Encoding.BASE64),
        "userdata": documents.encode_user_data(Encoding.GZIP_BASE64),
    }
    member = documents.member
    cloud_init = get_cloud_init_version(documents.cluster.spec.distribution)
    prefix = f"{documents.cluster.name}.{member.name}"
    script = render_script(
        "vsphere/set-guestinfo.sh.j2",
        prefix=prefix,
        macs=[mac for mac in list_mac_addresses(documents.cluster, member) if mac],
        split=documents.secrets == Secrets.SPLIT,
        prefers_ovf=cloud_init < _GUESTINFO_BEFORE_OVF,
    )
    files = values | {"set-guestinfo.sh": script}
    if documents.secrets == Secrets.SPLIT:
        files["remove-keys.sh"] = render_script("vsphere/remove-keys.sh.j2", prefix=prefix)
    folder = f"{documents.folder}/vsphere"
    return Payload(
        files={f"{folder}/{name}": data for name, data in files.items()},
        counted_size=max(map(len, values.values())),
        guestinfo={
            "guestinfo.metadata": values["metadata"].decode(),
            "guestinfo.metadata.encoding": str(Encoding.BASE64),
            "guestinfo.userdata": values["userdata"].decode(),
            "guestinfo.userdata.encoding": str(Encoding.GZIP_BASE64),
        },
    )


def add_redaction(documents: NodeDocuments) -> NodeDocuments:
    """Let the member delete its user-data from guestinfo when first boot is complete."""
    check_plain_support(documents.cluster.spec, "target vsphere")
    config: dict[str, Any] = load_trusted_yaml(documents.user_data)
    finished = guest.get_finished_path(documents.member.instance_id)
    # cloud-init reads this value as an empty document.
    redact = f'[ ! -e {finished} ] || vmware-rpctool "info-set guestinfo.userdata ---"'
    files = {
        _LASTING_PATH: json.dumps({key: config[key] for key in _LASTING if key in config}),
        f"{guest.FIRSTBOOT_UNIT}.d/redact.conf": f"[Service]\nExecStopPost=-/bin/sh -c '{redact}'",
    }
    config["write_files"] += [
        {"path": path, "owner": "root:root", "permissions": "0600", "content": f"{text}\n"}
        for path, text in files.items()
    ]
    # Delete user-data again at the next boot, in case a power cut prevented this.
    config["bootcmd"] = [*config["bootcmd"], ["sh", "-c", redact]]
    lines = (f"{key}: {format_yaml_scalar(value)}\n" for key, value in config.items())
    return replace(documents, user_data="#cloud-config\n" + "".join(lines))


TARGETS = (
    Target(
        name="vsphere",
        output="members/NAME/vsphere/: guestinfo values metadata and userdata, set-guestinfo.sh",
        encoding="gzip+base64",
        limit=SizeLimit(bytes=64 * 1024, counted_data="a guestinfo value"),
        readers=Exposure.GUEST,
        instructions="export GOVC_URL and GOVC_DATASTORE. Set TEMPLATE to a template with"
        " cloud-init and open-vm-tools, and HOST_1, HOST_2 and so on to a different host for each"
        ' member. Then run: `govc vm.clone -on=false -vm "$TEMPLATE" -host "$HOST_N"'
        " -c {{ size.cores }}"
        " -m {{ size.memory_mib }} NAME`. Enlarge each disk, unless it is already larger:"
        " `govc vm.disk.change -vm NAME"
        " -size {{ size.disk_gib }}G`. With several hosts, set COMPUTE to"
        " their vSphere cluster, and keep the members apart (if this rule exists, remove it first):"
        ' `govc cluster.rule.create -cluster "$COMPUTE" -name CLUSTER -enable -anti-affinity'
        " NAMES`. While the machines are powered off, run each member's"
        " script. The variable VM is the machine's name or inventory path: `VM=NAME"
        " members/NAME/vsphere/set-guestinfo.sh`. Or use another tool to set guestinfo.metadata"
        " (base64) and guestinfo.userdata (gzip+base64) from the files in members/NAME/vsphere."
        " If the member has a keys.iso, that tool must also upload it as CLUSTER.NAME.keys.iso and"
        " attach it; otherwise send the keys with imagegen's command 'member send-keys'"
        "{% if data_disk %}."
        " Give each machine a blank data disk{% endif %}",
        source="https://docs.cloud-init.io/en/latest/reference/datasources/vmware.html;"
        " https://github.com/vmware/open-vm-tools/issues/288;"
        " https://github.com/vmware-tanzu/vm-operator/issues/148",
        unverified="booting on vCenter or ESXi (tested only with govc and its simulator, vcsim);"
        " whether a guestinfo value can exceed 64 KiB; whether deleted values stay deleted after"
        " a power cycle",
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        proof=Proof.BOOTED,
        is_simulated=True,
        seed_removal="each member deletes its user-data from guestinfo once etcd is healthy",
        keys_removal="eject each keys.iso, and delete it from the datastore. Take one member at a"
        " time, because Linux locks the CD drive, and the VM may pause while vSphere asks whether"
        " to override that lock. If the script waits, answer Yes on the VM's page in the vSphere"
        " Client:"
        " `VM=NAME members/NAME/vsphere/remove-keys.sh`",
        provides=Need.SIZE | Need.OWN_HOST,
        data_disk_device="/dev/disk/by-path/*-scsi-0:0:1:0",
        data_disk_names=("sd", "nvme"),
    ),
)
