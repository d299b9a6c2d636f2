"""KubeVirt: a VirtualMachine for each member, with its documents in a Secret.

KubeVirt builds the NoCloud disk itself. Inline documents are limited to 2,048 bytes, so
they are in a Secret, which can hold 1 MiB, under the keys ``userdata`` and ``networkdata``
(kubevirt/kubevirt, vmi-create-admitter.go and pkg/cloud-init/cloud-init.go). Meta-data
cannot be set: KubeVirt uses the firmware's UUID as instance-id and ``hostname`` as
local-hostname. The manifest therefore sets this UUID. It is derived from the member's
instance-id, so it changes only if ``generation`` is raised.

With ``--secrets split`` a second file contains the Secret with the private keys. KubeVirt
builds a disk from it with the given label (pkg/config/secret.go), and ``vm.yaml``
contains no key. Both are virtio disks, which only root and group disk can read in the guest.
CDs are also readable by group cdrom.

The operator provides the disks and networks that a comment in ``vm.yaml`` lists, and the machine
waits for them. The root disk is not a containerDisk, which would lose the member's data at each
restart. On the pod network, members cannot reach each other's addresses.

Change names, sizes and other fields with kustomize patches. Members run on different hosts. When
a host is drained, its member is migrated or the drain waits: evicting two members at once would
lose quorum.
"""

import base64
import uuid
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.hardware import (
    get_data_disk_serial,
    list_mac_addresses,
    size_machine,
)
from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.yaml_layout import format_yaml_block
from imagegen.specification.secrets import Secrets
from imagegen.targets.needs import Need
from imagegen.targets.target import Addressing, KeysDisk, Payload, PayloadOptions, SizeLimit, Target


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return a manifest with the member's Secret and machine, and if needed one with its keys."""
    name = documents.member.name
    data = {"userdata": documents.user_data.encode()}
    if load_trusted_yaml(documents.network_config):
        data["networkdata"] = documents.network_config.encode()
    seed = format_yaml_block(build_secret(documents, f"{name}-seed", data))
    virtual_machine = build_virtual_machine(documents, with_network="networkdata" in data)
    machine = format_yaml_block(virtual_machine)
    texts = {"vm.yaml": f"{_list_requirements(documents)}---\n{seed}\n---\n{machine}\n"}
    if documents.secrets == Secrets.SPLIT:
        keys = {
            key: text.encode() for key, text in {**documents.keys, **documents.programs}.items()
        }
        texts["keys.yaml"] = f"{format_yaml_block(build_secret(documents, f'{name}-keys', keys))}\n"
    folder = f"{documents.folder}/kubevirt"
    files = {f"{folder}/{file}": text.encode() for file, text in texts.items()}
    return Payload(files=files, counted_size=sum(map(len, data.values())))


def make_firmware_uuid(instance_id: str) -> str:
    """Return the firmware UUID, which KubeVirt uses as instance-id, for a member's instance-id."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"imagegen:instance-id:{instance_id}"))


def build_secret(documents: NodeDocuments, name: str, data: Mapping[str, bytes]) -> dict[str, Any]:
    """Return a Secret with these files."""
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "labels": _get_labels(documents)},
        "type": "Opaque",
        "data": {key: base64.b64encode(value).decode() for key, value in data.items()},
    }


def build_virtual_machine(documents: NodeDocuments, *, with_network: bool) -> dict[str, Any]:
    """Return the member's VirtualMachine."""
    name = documents.member.name
    size = size_machine(documents.cluster.spec)
    volumes = dict(_build_volumes(documents, with_network=with_network))
    networks: list[dict[str, Any]] = []
    interfaces: list[dict[str, Any]] = []
    for index, mac in enumerate(list_mac_addresses(documents.cluster, documents.member)):
        network = {"networkName": _get_network_name(documents, index)}
        networks.append({"name": f"net{index}", "multus": network})
        address = {"macAddress": mac} if mac else {}
        interfaces.append({"name": f"net{index}", "bridge": {}, **address})
    other_host = {
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {"matchLabels": _get_labels(documents)},
    }
    anti_affinity = {"requiredDuringSchedulingIgnoredDuringExecution": [other_host]}
    return {
        "apiVersion": "kubevirt.io/v1",
        "kind": "VirtualMachine",
        "metadata": {"name": name, "labels": _get_labels(documents)},
        "spec": {
            "runStrategy": "Always",
            "template": {
                "metadata": {"labels": _get_labels(documents)},
                "spec": {
                    "hostname": name,
                    "evictionStrategy": "LiveMigrate",
                    "terminationGracePeriodSeconds": 180,
                    "affinity": {"podAntiAffinity": anti_affinity},
                    "domain": {
                        "firmware": {"uuid": make_firmware_uuid(documents.member.instance_id)},
                        "cpu": {"cores": size.cores},
                        "memory": {"guest": f"{size.memory_mib // 1024}Gi"},
                        "devices": {
                            "rng": {},
                            "disks": [
                                {"name": volume, "disk": {"bus": "virtio"}, **settings}
                                for volume, (_, settings) in volumes.items()
                            ],
                            "interfaces": interfaces,
                        },
                    },
                    "networks": networks,
                    "volumes": [
                        {"name": volume, **source} for volume, (source, _) in volumes.items()
                    ],
                },
            },
        },
    }


def _build_volumes(
    documents: NodeDocuments, *, with_network: bool
) -> Iterator[tuple[str, tuple[dict[str, Any], dict[str, Any]]]]:
    """Yield each volume's name, its source, and settings of its disk."""
    name = documents.member.name
    yield "root", ({"dataVolume": {"name": f"{name}-root"}}, {"bootOrder": 1})
    serial = get_data_disk_serial(documents.cluster)
    if serial is not None:  # The data disk must come second, because the spec may call it /dev/vdb.
        settings = {"serial": serial} if serial else {}
        yield "data", ({"dataVolume": {"name": f"{name}-data"}}, settings)
    seed = {"secretRef": {"name": f"{name}-seed"}}
    if with_network:
        seed["networkDataSecretRef"] = {"name": f"{name}-seed"}
    yield "seed", ({"cloudInitNoCloud": seed}, {})
    if documents.secrets == Secrets.SPLIT:
        label = guest.get_keys_label(documents.member.instance_id)
        yield "keys", ({"secret": {"secretName": f"{name}-keys", "volumeLabel": label}}, {})


def _get_network_name(documents: NodeDocuments, index: int) -> str:
    return f"{documents.cluster.name}-{index}" if index else documents.cluster.name


def _get_labels(documents: NodeDocuments) -> dict[str, str]:
    """Return a new object for each use, because YAML would replace a repeated one by an alias."""
    return {
        "app.kubernetes.io/name": "etcd",
        "app.kubernetes.io/instance": documents.cluster.name,
    }


def _list_requirements(documents: NodeDocuments) -> str:
    name, nics = documents.member.name, len(list_mac_addresses(documents.cluster, documents.member))
    needs = [f"DataVolume or PersistentVolumeClaim {name}-root, with an image that has cloud-init"]
    if documents.cluster.spec.data_disk:
        needs.append(f"blank DataVolume or PersistentVolumeClaim {name}-data")
    needs += [
        f"NetworkAttachmentDefinition {_get_network_name(documents, index)}"
        for index in range(nics)
    ]
    if documents.secrets == Secrets.SPLIT:
        needs.append(f"Secret {name}-keys, from keys.yaml in this directory")
    return (
        "# Create these objects first:\n"
        + "".join(f"#   {need}\n" for need in needs)
        + "# On Harvester, use the namespace default, or write networkName as"
        f" NAMESPACE/{_get_network_name(documents, 0)}.\n"
    )


_KEEP_SECRETS = "do not delete the Kubernetes Secrets: a VM cannot restart or migrate without them"

TARGETS = (
    Target(
        name="kubevirt",
        output="members/NAME/kubevirt/vm.yaml, a Secret and a VirtualMachine",
        encoding="base64 in a Secret",
        limit=SizeLimit(
            bytes=1024 * 1024, counted_data="user-data and network-config, before base64"
        ),
        instructions="create the objects listed at the top of members/NAME/kubevirt/vm.yaml,"
        ' set NAMESPACE, and run: `kubectl apply --server-side -n "$NAMESPACE" -f'
        " members/NAME/kubevirt`. Without --server-side, kubectl stores a copy of the Secret in"
        " an annotation. KubeVirt uses the VM's firmware UUID as the instance-id. Any user who"
        " can read Secrets in the namespace can read the private keys. To drain a node,"
        " Kubernetes needs ReadWriteMany disks, and one more node than etcd has members. Otherwise"
        " stop the node's member before each drain, start it afterwards, and wait until etcd is"
        " healthy before the next node",
        source="https://kubevirt.io/user-guide/user_workloads/startup_scripts/",
        unverified="booting on a Kubernetes cluster",
        makes_data_disk=True,
        provides=Need.ALL & ~Need.DISK,
        retirement="unless you have already created the new VirtualMachine, delete the old one."
        " Its disks stay:"
        ' `kubectl delete -n "$NAMESPACE" virtualmachine NAME`',
        succession="a new machine must not use the disks of an earlier one, but the generated"
        " members/NAME/kubevirt/vm.yaml always names the first disks, and imagegen undoes edits in"
        " it. If an earlier machine had this name, create disks with other names. Write these"
        " names into a kustomize patch or a copy of that folder, and apply that instead, now and"
        " later. Protect a copy, because it has private keys",
        addressing=Addressing.BY_CHANGING_MAC,
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        seed_removal=_KEEP_SECRETS,
        keys_removal=_KEEP_SECRETS,
    ),
)
