"""The site's cloud-config in a member's user-data. tests/machines/sites.py boots it."""

import json

import pytest

from imagegen.base.yaml import load_trusted_yaml
from imagegen.documents import guest
from imagegen.documents.readback import parse_unit
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.specification.read import parse_spec
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import files_in

SPEC = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n"


def render(base, more=""):
    cluster = make_cluster(f"{SPEC}extra_user_data: {base}\n{more}")
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    text = render_node(cluster, cluster.members[0], pki, Templates()).user_data
    return load_trusted_yaml(text), {path: file["content"] for path, file in files_in(text).items()}


def test_only_placeholders_are_filled_in():
    values = "${imagegen.name} ${imagegen.fqdn} ${imagegen.address} ${imagegen.cluster}"
    text = "${imagegen.name} ${HOME} $$ {{ a }}"
    config, _ = render(json.dumps({"runcmd": [f"echo {values} ${text}"]}), "domain: e.test")
    assert config["runcmd"][-1] == f"echo a a.e.test 10.0.0.1 c {text}"


def test_the_full_name_comes_first_and_the_sites_lines_last():
    file = "{path: /etc/hosts, append: true, content: 10.0.0.5 puppet}"
    config, files = render(f"{{manage_etc_hosts: true, write_files: [{file}]}}", "domain: e.test")
    assert files[guest.HOSTS].splitlines()[-2:] == ["10.0.0.1 a.e.test a", "10.0.0.5 puppet"]
    assert config["manage_etc_hosts"] is False


def test_settings_that_do_not_conflict_are_merged():
    more = "install: {apt: {proxy: 'http://p.test'}}\nntp: {servers: [a.test]}"
    config, _ = render("{apt: {conf: x}, ntp: {servers: [b.test]}}", more)
    assert config["apt"] == {"proxy": "http://p.test", "conf": "x"}
    assert config["ntp"]["servers"] == ["a.test", "b.test"]


@pytest.mark.parametrize(
    ("commands", "position"),
    [
        (["a", "until etcdctl endpoint health; do sleep 1; done"], 1),
        (["while ! systemctl is-active -q etcd; do :; done"], 0),
        (["a", "sleep 90", "curl https://localhost:2379"], None),
        (["for n in 1 2 3; do etcdctl endpoint health && break; sleep 9; done"], 0),
        (["while [ ! -b /dev/vdb ]; do sleep 1; done\nid etcd || useradd etcd"], None),
        (["until etcdctl endpoint health; do sleep 1; done", "mount -a"], None),
        (["chmod +x /wait", ["bash", "/wait"]], 1),
        (["sleep 9", "mount /var/lib/etcd", "sleep 1; ufw allow 2379:2380/tcp"], None),
    ],
)
def test_first_boot_does_not_wait_for_a_command_that_waits_for_it(commands, position):
    script = {"path": "/wait", "content": "until id etcd; do sleep 1; done"}
    config, files = render(json.dumps({"runcmd": commands, "write_files": [script]}))
    expected = list(commands)
    if position is not None:
        expected.insert(position, f"touch {guest.SITE_READY}")
    assert config["runcmd"][3:] == expected
    assert json.loads(files[guest.CONFIG])["site_seconds"] == 900


@pytest.mark.parametrize("first_boot", ["guarded", "plain"])
@pytest.mark.parametrize(
    "base",
    [
        "{mounts: [[vdb, /var/lib/etcd/], [vdc, /srv], [vdd, none, swap], [vde, null]]}",
        "{write_files: [{path: /etc/fstab, append: true, content: LABEL=a /var/lib/etcd xfs}]}",
        "{write_files: [{path: /etc/systemd/system/a.mount, content: Where=/var/lib/etcd}]}",
    ],
)
def test_etcd_needs_the_mount_for_its_data(base, first_boot):
    _, files = render(base, f"first_boot: {first_boot}")
    unit = parse_unit(files[guest.MOUNTS_DROPIN])
    assert unit["Unit/RequiresMountsFor"] == unit["Unit/AssertPathIsMountPoint"] == "/var/lib/etcd"
    assert first_boot == "plain" or json.loads(files[guest.CONFIG])["mounts"] == ["/var/lib/etcd"]
    # A change of this file would restart running members.
    assert (
        files[guest.ETCD_DROPIN] == render("{}", f"first_boot: {first_boot}")[1][guest.ETCD_DROPIN]
    )


@pytest.mark.parametrize(
    ("base", "warnings"),
    [
        ("{}", 0),
        ("{hostname: a, fqdn: '${imagegen.name}.e.test'}", 0),
        ("{hostname: web}", 1),
        ("{hostname: web, fqdn: web.example.org}", 1),
    ],
)
def test_the_members_names_replace_those_of_the_site(base, warnings):
    config, _ = render(base, "domain: e.test")
    assert (config["hostname"], config["fqdn"]) == ("a", "a.e.test")
    _, problems = parse_spec(f"{SPEC}extra_user_data: {base}\ndomain: e.test", source="c")
    assert sum("own name replaces" in problem.what for problem in problems) == warnings


@pytest.mark.parametrize(
    ("own", "options"), [("", "defaults,nofail"), ("mount_default_fields: [a, b, c, ro]", "ro")]
)
def test_a_mount_does_not_depend_on_cloud_init(own, options):
    config, _ = render(f"{{mounts: [[LABEL=data, /srv]], {own}}}")
    assert config["mount_default_fields"][3] == options
