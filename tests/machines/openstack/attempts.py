"""Let the printed steps fail, change something, and take them again."""

from ..drill import require
from .cloud import Cloud, Operator, list_commands


def _prepare(cloud: Cloud, name: str, address: str) -> tuple[Operator, list[str]]:
    """Build a cluster of one member, and return its printed commands."""
    operator = Operator(cloud, 1, cluster=name)
    operator.spec["members"] = [{"name": name, "address": address}]
    return operator, list_commands(operator.imagegen("build"))


def _list_key_images(cloud: Cloud) -> list[str]:
    images = cloud.ask("image list --private")
    return [image["ID"] for image in images if not image["Name"].endswith("-shelved")]


def _clean_up(cloud: Cloud, server: str) -> None:
    cloud.run(f"server delete --wait {server}")
    cloud.run(f"image delete {' '.join(_list_key_images(cloud))}")


def repeat_with_other_settings(cloud: Cloud) -> str:
    """Fail at the flavor, and then change the network, the security group and the secrets."""
    other = cloud.create_network("other", "10.240.0.0/24")
    cloud.ask("flavor create --vcpus 2 --ram 4096 --disk 0 diskless", user="admin")
    operator, steps = _prepare(cloud, "again", "10.240.0.21")
    error = operator.refuse(*steps, FLAVOR="diskless", SECURITY_GROUP="")
    [image] = _list_key_images(cloud)
    require(list_commands(error) == [f"openstack image delete {image}"], error)

    way_out = list_commands(operator.refuse(*steps, NETWORK="other"))[0]
    require(way_out.startswith("openstack port delete "), way_out)
    operator.type(way_out)
    operator.refuse(*steps, FLAVOR="diskless", SECURITY_GROUP="", NETWORK="other")

    way_out = list_commands(operator.refuse(*steps, NETWORK="other"))[0]
    require(way_out.startswith("openstack port set "), way_out)
    operator.type(way_out)

    operator.sh("umask 077; echo correct horse >password")
    operator.spec["backup"] = {"repository": "rest:https://b.test/", "password_file": "password"}
    operator.imagegen("build --force")
    group, create = steps
    operator.type(group, f"{create} --boot-from-volume 20", FLAVOR="diskless", NETWORK="other")

    port, etcd = cloud.ask("port show again-0"), cloud.ask("security group show etcd")["id"]
    require((port["network_id"], port["security_group_ids"]) == (other, [etcd]), f"{port}")
    keys = (operator.folder / "out/again/members/again/keys.iso").read_bytes()
    volumes = cloud.folder.glob("volume-*")
    require(keys in (volume.read_bytes() for volume in volumes), "no volume has the current keys")
    require(len(_list_key_images(cloud)) == 1, "an earlier upload is left")
    _clean_up(cloud, "again")
    return "the last attempt has the new network, security group and secrets"


def use_foreign_network(cloud: Cloud) -> str:
    """Stop at an address that Neutron refuses, and then use a port that the owner has prepared."""
    cloud.create_network("shared", "10.250.0.0/24", is_shared=True)
    operator, steps = _prepare(cloud, "guest", "10.250.0.21")
    for network, status in (("lan", "400"), ("shared", "403")):
        error = operator.refuse(*steps, NETWORK=network)
        require(status in error and "usage:" not in error, error)
        require(not _list_key_images(cloud), "keys were uploaded after the error")

    address = "--fixed-ip ip-address=10.250.0.21"
    port = cloud.ask(f"port create --project team --network shared {address} guest-0", user="admin")
    operator.type(*list_commands(operator.refuse(*steps, NETWORK="shared")))
    operator.type(*steps, NETWORK="shared")
    server = cloud.ask("server show guest")["id"]
    require(cloud.ask(f"port show {port['id']}")["device_id"] == server, "the port is not used")

    operator.imagegen("build --new-cluster --force")
    operator.type(*list_commands(operator.refuse(*steps, NETWORK="shared")))
    operator.type(*steps, NETWORK="shared")
    successor = cloud.ask("server show guest")["id"]
    require(cloud.ask(f"port show {port['id']}")["device_id"] == successor != server, "old server")
    require(len(_list_key_images(cloud)) == 1, "the upload for the first cluster is left")
    _clean_up(cloud, f"{server} {successor}")
    return "two servers in turn have used the owner's port"
