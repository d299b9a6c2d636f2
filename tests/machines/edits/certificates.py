"""Change the common names, the addresses and the CA of the members' certificates."""

import json
import re
import shutil
from collections.abc import Iterable

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.testbed import Testbed
from tests.helpers.own_certificates import OwnCertificates
from tests.real_etcd.brought import BroughtCa

from ..causes import boot_with_files
from ..drill import require
from ..selection import CLOUD_TRIXIE, Scenarios
from .cluster import APPLY, RENEW, EditedCluster


def _type_commands(cluster: EditedCluster, commands: Iterable[str]) -> None:
    for command in commands:
        cluster.sh(command.replace("--ssh", "--ssh --yes"))


def leave_shared(testbed: Testbed) -> str:
    """Try two edits that change the common name. Then leave layout `shared` by the manual."""
    with EditedCluster(testbed) as cluster:
        own = OwnCertificates(cluster.folder, cluster.spec)
        own.share("kubernetes")
        cluster.build_and_boot()
        with cluster.writing():
            own.share("etcd", keeps_key=True)
            hint = cluster.refuse(RENEW)
            require("'kubernetes'" in cluster.refuse(APPLY), "`apply` names another way")
            own.share("kubernetes", keeps_key=True)
            cluster.follow(hint)
            cluster.check_no_differences()

            own.let_imagegen_sign()
            require("'kubernetes'" in cluster.refuse(RENEW), "the hint lacks the common name")
            own.issue_each("kubernetes")
            steps = read_section("authorities", "Leave layout shared")
            _type_commands(cluster, list_shell_lines(steps))
            keys = cluster.read_everywhere("sha256sum /etc/etcd/kubernetes-key.pem")
            require(len({*keys}) == 3, "the members still share a key")
            cluster.check_no_differences()
    return cluster.result


def other_names(testbed: Testbed) -> str:
    """Go from several common names to one, back, and then to the one with which imagegen signs."""
    with EditedCluster(testbed) as cluster:
        own = OwnCertificates(cluster.folder, cluster.spec)
        own.issue_each()
        cluster.build_and_boot()
        with cluster.writing():
            own.issue_each("peers")
            cluster.imagegen("build --refresh")
            cluster.follow(cluster.refuse(APPLY))
            cluster.check_no_differences()

            own.issue_each(keeps_key=True)
            cluster.follow(cluster.refuse(RENEW))
            own.let_imagegen_sign()
            cluster.imagegen(RENEW)
            cluster.imagegen(APPLY)
            cluster.check_no_differences()
    return cluster.result


def same_ca_name(testbed: Testbed) -> str:
    """Revoke a client, and replace the operator's CA by one with the same name."""
    steps = list(list_shell_lines(read_section("authorities", "Replace your own CA")))
    with EditedCluster(testbed, clients=[{"name": "app"}]) as cluster:
        OwnCertificates(cluster.folder, cluster.spec).let_imagegen_sign()
        file, new_folder = cluster.folder / "ca.pem", cluster.folder / "new"
        new_folder.mkdir()
        BroughtCa(new_folder)
        old, new = file.read_text(), (new_folder / "ca.pem").read_text()
        cluster.build_and_boot()
        with cluster.writing():
            cluster.imagegen("certs revoke --client app --ssh --yes")
            file.write_text(old + new)
            _type_commands(cluster, steps[:2])
            file.write_text(new + old)
            shutil.copy(new_folder / "ca-key.pem", cluster.folder)
            _type_commands(cluster, steps[2:5])
            cluster.imagegen("certs revoke --client app --ssh --yes")
            file.write_text(new)
            _type_commands(cluster, steps[5:])
            cluster.check_no_differences()
    return cluster.result


def _boot_with_second_sources(cluster: EditedCluster) -> None:
    """Boot images whose routes to the peers begin at an address in `extra_addresses`."""
    for number, member in enumerate(cluster.spec["members"], start=1):
        member["extra_addresses"] = [f"10.240.0.20{number}"]
    cluster.imagegen("build")
    for member in cluster.spec["members"]:
        # etcd would also accept an address on the NIC, because LLMNR finds the member's name.
        [source] = member["extra_addresses"]
        peers = (peer["address"] for peer in cluster.spec["members"] if peer is not member)
        routes = [{"to": f"{peer}/32", "from": source, "scope": "link"} for peer in peers]
        nics = {"lo": {"addresses": [f"{source}/32"]}, INTERFACE: {"routes": routes}}
        config = json.dumps({"network": {"version": 2, "ethernets": nics}})
        boot_with_files(cluster, member["name"], {"etc/netplan/00-image.yaml": config})


def _remove_sources(cluster: EditedCluster) -> list[list[str]]:
    return [member.pop("extra_addresses") for member in cluster.spec["members"]]


def lost_source(testbed: Testbed) -> str:
    """Remove the source addresses from the spec, and try a renewal and a rotation."""
    with EditedCluster(testbed) as cluster:
        _boot_with_second_sources(cluster)
        with cluster.writing():
            for command in (RENEW, "certs rotate-ca --peer --ssh --yes"):
                sources = _remove_sources(cluster)
                hint = cluster.fail(command, "members-would-reject")
                require("10.240.0.20" in hint, hint)
                for member, addresses in zip(cluster.spec["members"], sources, strict=True):
                    member["extra_addresses"] = addresses
                cluster.follow(hint)
            cluster.imagegen("certs rotate-ca --ssh --yes")
            cluster.check_no_differences()
    return cluster.result


def damaged_name(testbed: Testbed) -> str:
    """Let a release install another common name. One member restarts before the repair."""
    with EditedCluster(testbed) as cluster:
        own = OwnCertificates(cluster.folder, cluster.spec)
        own.share("kubernetes")
        file = cluster.folder / "shared.pem"
        earlier = file.read_text()
        with cluster.using_damaging_release():
            cluster.build_and_boot()
            cluster.wait_until_healthy()
        require(not cluster.list_remedies("rejected"), "a sound member is reported")
        with cluster.using_damaging_release():
            own.share("etcd", keeps_key=True)
            cluster.imagegen(RENEW)
        with cluster.writing():
            remedies = cluster.list_remedies("rejected")
            require(len(remedies) == 3, f"{remedies}")
            cluster.machines[0].sh("systemctl restart --no-block etcd")
            file.write_text(earlier)
            cluster.follow(remedies["demo-1"])
            require(not cluster.list_remedies("rejected"), "the repair has not worked")
    return cluster.result


def damaged_source(testbed: Testbed) -> str:
    """Let a release remove the source addresses from the certificates."""
    with EditedCluster(testbed) as cluster:
        with cluster.using_damaging_release():
            _boot_with_second_sources(cluster)
            cluster.wait_until_healthy()
        require(not cluster.list_remedies("rejected"), "a sound member is reported")
        with cluster.using_damaging_release():
            _remove_sources(cluster)
            cluster.imagegen(RENEW)
        with cluster.writing():
            remedies = cluster.list_remedies("rejected")
            for member in cluster.spec["members"]:
                [listed] = re.findall(r"`extra_addresses: (.*?)`", remedies[member["name"]])
                member["extra_addresses"] = json.loads(listed)
            cluster.follow(remedies["demo-1"])
            require(not cluster.list_remedies("rejected"), "the repair has not worked")
    return cluster.result


SCENARIOS = [
    Scenarios(
        "edits",
        [CLOUD_TRIXIE],
        {
            "leave-shared": leave_shared,
            "other-names": other_names,
            "same-ca-name": same_ca_name,
            "lost-source": lost_source,
            "damaged-name": damaged_name,
            "damaged-source": damaged_source,
        },
    )
]
