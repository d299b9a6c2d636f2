"""Change etcd's TLS options, the names of its files, and where it serves clients."""

from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds

from ..drill import require
from ..selection import CLOUD_TRIXIE, Scenarios
from .cluster import APPLY, RENEW, EditedCluster

ECDSA, RSA = (f"TLS_ECDHE_{kind}_WITH_AES_128_GCM_SHA256" for kind in ("ECDSA", "RSA"))


def _require_no_removal(cluster: EditedCluster) -> None:
    """Try to replace a healthy member, whose new seed has a setting that the others reject."""
    members = cluster.etcdctl("member list")
    [member_id] = (line.split(",")[0] for line in members.splitlines() if " demo-3," in line)
    cluster.refuse(f"member replace cluster.yaml demo-3 --id {member_id}")
    require(cluster.etcdctl("member list") == members, "the member list has changed")


def tls_settings(testbed: Testbed) -> str:
    """Change to RSA keys and their cipher suite, and then from only TLS 1.2 to only TLS 1.3."""
    settings = {"ETCD_TLS_MAX_VERSION": "TLS1.2", "ETCD_CIPHER_SUITES": ECDSA}
    with EditedCluster(testbed, etcd={"settings": settings}) as cluster:
        cluster.build_and_boot()
        with cluster.writing():
            settings["ETCD_CIPHER_SUITES"], cluster.spec["pki"] = RSA, {"algorithm": "rsa-2048"}
            hint = cluster.refuse(RENEW)
            settings["ETCD_CIPHER_SUITES"] = f"{ECDSA},{RSA}"
            cluster.follow(hint)
            cluster.check_no_differences()

            cluster.spec["etcd"] = {"settings": {"ETCD_TLS_MIN_VERSION": "TLS1.3"}}
            hint = cluster.refuse(APPLY)
            _require_no_removal(cluster)
            for step in ({}, cluster.spec["etcd"]):
                cluster.spec["etcd"] = step
                cluster.follow(hint)
            cluster.check_no_differences()
    return cluster.result


def renamed_files(testbed: Testbed) -> str:
    """Move the certificates and a CRL to another directory. Then rename a certificate and a key."""
    with EditedCluster(testbed, clients=[{"name": "app"}], renewal={}) as cluster:
        cluster.build_and_boot()
        with cluster.writing():
            cluster.imagegen("certs revoke --serial 7 --ssh --yes")
            cluster.spec["pki"] = {"directory": "/etc/etcd/pki"}
            cluster.imagegen(APPLY)
            cluster.check_no_differences()

            cluster.spec["pki"]["files"] = {"server": "server.crt", "peer_key": "peer.key"}
            cluster.imagegen("certs revoke --serial 8 --ssh --yes")
            cluster.follow(cluster.refuse(RENEW, "unapplied"))
            cluster.imagegen(RENEW)
            cluster.check_no_differences()
            cluster.read_everywhere("cd /etc/etcd; rm *.pem *.der pki/server.pem pki/peer-key.pem")
    return cluster.result


def client_network(testbed: Testbed) -> str:
    """Renew with a network for clients. Then change an address, and the port with the domain."""
    with EditedCluster(testbed) as cluster:
        del cluster.spec["network"]
        for number, member in enumerate(cluster.spec["members"], start=1):
            own = [f"{member['address']}/24", *(f"fd00:240::{n}{number}/64" for n in (1, 2))]
            nics = {member.pop("interface", INTERFACE): {"addresses": own}}
            member["network_config"] = {"version": 2, "ethernets": nics}
            member["client_address"] = f"fd00:240::1{number}"
        cluster.build_and_boot()
        with cluster.writing([f"https://[fd00:240::{host}]:2479" for host in (11, 12, 23)]):
            cluster.imagegen(RENEW)
            cluster.spec["members"][2]["client_address"] = "fd00:240::23"
            _renew_and_apply(cluster)
            cluster.spec |= {"domain": "example.org", "etcd": {"client_port": 2479}}
            _renew_and_apply(cluster)
    return cluster.result


def _renew_and_apply(cluster: EditedCluster) -> None:
    require("certs renew" in cluster.refuse(APPLY, "needs-reissue"), "no renewal is named")
    output = cluster.sh(f"export IMAGEGEN_KINDS=1; imagegen {RENEW}")
    require("unapplied" in list_kinds(output), output)
    cluster.imagegen(APPLY)
    cluster.check_no_differences()


SCENARIOS = [
    Scenarios(
        "edits",
        [CLOUD_TRIXIE],
        {
            "tls-settings": tls_settings,
            "renamed-files": renamed_files,
            "client-network": client_network,
        },
    )
]
