"""Specs and builds for machines that exist."""

import pytest

from imagegen import spec_schema
from tests.helpers.command import Run, append, edit
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import archive, elf

INIT = ("init", "--cluster", "c", "--existing", "10.0.0.7,10.0.3.1", "--existing", "10.9.0.2")


@pytest.fixture
def spec(tmp_path):
    assert Run(*INIT, cwd=tmp_path).status == 0
    return tmp_path / "cluster.yaml"


def test_the_spec_of_init_builds_private_scripts(spec, tmp_path):
    built = Run("build", cwd=tmp_path)
    assert "imagegen member install cluster.yaml --ssh" in built.out
    assert "warning" not in built.err
    scripts = tmp_path.glob("out/c/members/*/existing/install.sh")
    assert [path.stat().st_mode & 0o777 for path in scripts] == [0o600] * 3


@pytest.mark.parametrize(("more", "status"), [(("--prefix", "8"), 2), (("--existing", "a: b"), 1)])
def test_init_refuses_what_does_not_fit(tmp_path, more, status):
    assert Run(*INIT, *more, cwd=tmp_path).status == status
    assert not list(tmp_path.iterdir())


def assert_is_refused(spec, words):
    for command in ("check", "build"):
        done = Run(command, spec, cwd=spec.parent)
        assert done.status == 1
        assert all(word in done.out + done.err for word in ("target existing", *words))
    assert not (spec.parent / "out/c").exists()


SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + "A" * 43
#: The top-level settings that install.sh honours, or that do not concern the machine.
SUPPORTED = {
    *("authentication", "backup", "bootstrap_until", "client_endpoints", "clients", "cluster"),
    *("data_disk", "distribution", "domain", "etcd", "first_boot", "format", "members", "pki"),
    *("renewal", "secrets", "ssh", "targets", "templates", "token"),
}
#: The settings that only cloud-init could apply, each with an example.
REFUSED = {
    "after_boot": "after_boot: scrub",
    "extra_user_data": "extra_user_data: {packages: [jq]}",
    "hosts": "hosts: [{address: 10.0.0.9, names: [other]}]",
    "install.apt": "install: {apt: {proxy: 'http://p.test'}}",
    "network.dhcp": "network: {dhcp: true}",
    "ntp": "ntp: {servers: [10.0.0.9]}",
    "ssh_authorized_keys": f"ssh_authorized_keys: [{SSH_KEY}]",
    "users": "users: [{name: ops}]",
}


def test_each_setting_is_supported_or_refused():
    """Make install.sh honour a new setting, or refuse it in builder/existing_machines.py."""
    refused = [name.partition(".")[0] for name in REFUSED]
    assert sorted(spec_schema()["properties"]) == sorted((*SUPPORTED, *refused))


def test_no_new_setting_hides_in_a_section_that_is_only_partly_supported():
    """As above. Then add the setting here."""
    sections = spec_schema()["properties"]
    assert sections["install"]["properties"].keys() == {
        *("apt", "bundle", "extra_packages", "hold", "minimum_version", "mode", "packages"),
        *("release", "seed_label"),
    }
    assert sections["network"]["properties"].keys() == {
        *("accept_ra", "dhcp", "dns", "gateway", "mtu", "prefix", "renderer", "routes", "search"),
        *("version", "vlan", "vpn"),
    }
    assert sections["members"]["items"]["properties"].keys() == {
        *("address", "client_address", "dns_names", "extra_addresses", "gateway", "generation"),
        *("interface", "mac", "name", "network_config", "nics", "peer_address", "prefix"),
        "ssh_address",
    }


def test_settings_without_effect_are_an_error(spec):
    append(spec, "\n".join(REFUSED.values()))
    assert_is_refused(spec, REFUSED)


def test_a_plain_first_boot_is_an_error(spec):
    append(spec, "first_boot: plain")
    assert_is_refused(spec, ["needs the first-boot program"])


def test_a_bundle_is_an_error(spec, tmp_path):
    release = archive(tmp_path, "3.6.17", dict.fromkeys(("etcd", "etcdctl", "etcdutl"), elf()))
    append(spec, Run("pin", "--bundle", release, cwd=tmp_path).out)
    assert_is_refused(spec, ["install.bundle"])


def test_a_mixed_cluster_keeps_such_a_setting_for_its_seeds(spec, tmp_path):
    edit(spec, "targets: [existing]", "after_boot: scrub")
    assert Run("build", cwd=tmp_path).status == 0
    first = Run("build", "--force", "--member", "c-1", "--target", "existing", cwd=tmp_path)
    assert "warning[machine-setting]" in first.err
    assert Run("build", "--force", cwd=tmp_path).status == 0
    [script] = tmp_path.glob("out/c/members/*/existing/install.sh")
    assert '"after_boot": "keep"' in script.read_text()


def test_a_replacement_prints_this_way(simulated):
    name = simulated.names[-1]
    assert "not-existing" in list_kinds(
        simulated.imagegen("member", "install", "--ssh", "--yes", status=1)
    )
    simulated.power_off(name)
    steps = simulated.imagegen("member", "replace", "cluster.yaml", name, "--target", "existing")
    assert f"imagegen member install cluster.yaml --ssh --member {name}" in steps
    assert "Power on" not in steps


def test_a_members_machine_settings_are_refused(tmp_path):
    member = "name: a, address: 10.0.0.1, mac: '52:54:00:00:00:01', generation: 2"
    (spec := tmp_path / "c.yaml").write_text(
        f"cluster: c\ntargets: [existing]\nmembers: [{{{member}}}]"
    )
    assert_is_refused(spec, ["members[].mac", "members[].generation"])
