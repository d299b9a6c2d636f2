"""imagegen.operations.adopt.new_spec: any running cluster gets a valid spec."""

import pytest

from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.quota import NO_QUOTA, read_quota
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.new_spec import NewSpec
from imagegen.specification.model import Spec
from imagegen.store.identity import create_unbuilt_cluster
from tests.conftest import NOW


def make_member(name: str, peer: str, client: str) -> MemberAdopted:
    urls = {"peer_url": f"https://{peer}", "client_url": f"https://{client}"}
    return MemberAdopted(at=NOW, name=name, member_id=1, **urls)


def read_back(*members: MemberAdopted, quota: int = 2**31) -> Spec:
    return NewSpec(cluster="prod", members=members, version=Version(3, 6, 8), quota=quota).parse()


def test_names_become_valid_and_stay_distinct():
    names = {
        "etcd_1": "etcd-1-2",
        "etcd-1": "etcd-1",
        "cp.a.example": "cp",
        "cp.b.example": "cp-2",
        "10.0.0.4": "10-0-0-4",
        "Node3": "node3",
        "no": "no",
        "7": "7",
        "ä #: '": "etcd",
        "x" * 70: "x" * 59,
    }
    members = (
        make_member(name, f"10.0.0.{number}:2380", f"10.0.0.{number}:2379")
        for number, name in enumerate(names, 1)
    )
    assert [member.name for member in read_back(*members).members] == list(names.values())


def test_urls_are_kept():
    old = make_member("a", "[2001:db8::1]:2480", "[2001:db8:1::1]:2479")
    [new] = create_unbuilt_cluster(read_back(old)).members
    assert (new.peer_url, new.client_url) == (old.peer_url, old.client_url)


def test_a_host_name_for_clients_stays_in_the_certificate():
    [member] = read_back(make_member("a", "10.0.0.1:2380", "a.example.com:2379")).members
    assert member.dns_names == ("a.example.com",)


def test_members_on_one_machine_are_listed_once():
    members = (
        make_member(n, f"10.0.0.1:{i}2380", f"10.0.0.1:{i}2379") for i, n in enumerate("abc", 1)
    )
    assert [member.name for member in read_back(*members).members] == ["a"]


@pytest.mark.parametrize("quota", [NO_QUOTA, 8 * 2**30, 123_456_789])
def test_version_and_quota_are_exact(quota):
    spec = read_back(make_member("a", "10.0.0.1:2380", "10.0.0.1:2379"), quota=quota)
    assert spec.etcd_release == Version(3, 6, 8)
    assert read_quota(spec.etcd.explicit_variables) == quota
