"""Warnings of a site's cloud-config that keeps a cluster from working."""

import pytest

from imagegen.cluster.cluster import Cluster
from imagegen.inputs.firewall import check_firewall
from imagegen.inputs.site_rules import check_site_rules
from imagegen.specification.read import parse_spec
from imagegen.store.identity import determine_identity
from tests.conftest import NOW
from tests.helpers.command import spec_of

PLAIN = "\nfirst_boot: plain"


@pytest.mark.parametrize(
    ("base", "setting"),
    [
        ("{user: ops}", "user"),
        ("{user: {shell: /bin/sh}}", None),
        ("{system_info: {default_user: {name: ops}}}", "system_info"),
        ("{users: [{name: ops, ssh_import_id: [a]}]}", "users"),
        ("{users: [default, {name: ops, ssh_import_id: [a]}]}", None),
        ("{runcmd: [echo AllowUsers ops >>c]}", "runcmd[0]"),
        ("{runcmd: [echo AllowUsers ops >>c, echo AllowUsers deb*@10.* >>c]}", None),
        ("{write_files: [{path: /c, content: DenyUsers debian}]}", "write_files[0]"),
        ("{write_files: [{path: /c, content: '# AllowUsers ops'}]}", None),
        ("{runcmd: [ufw allow 22, [ufw, --force, enable]]}", "runcmd[1]"),
        ("{runcmd: [ufw allow 2379, ufw enable]}", "runcmd[1]"),
        ("{runcmd: [ufw allow 2379:2380/tcp, ufw enable]}", None),
        ("{runcmd: [ufw allow from 10.0.0.0/8, ufw enable]}", None),
        ("{runcmd: [ufw allow from 10.0.0.0/8 to any port 22, ufw enable]}", "runcmd[1]"),
        ("{bootcmd: [iptables -P INPUT DROP]}", "bootcmd[0]"),
        ("{runcmd: [etcdctl put a b]}", "runcmd[0]"),
        ("{runcmd: [etcdctl put a b]}" + PLAIN, None),
        ("{runcmd: [mount /dev/vdb /var/lib/etcd]}", None),
        ("{runcmd: [mount /dev/vdb /var/lib/etcd]}" + PLAIN, "runcmd[0]"),
        ("{cloud_final_modules: [scripts-user]}" + PLAIN, "cloud_final_modules"),
        ("{runcmd: [sleep 90, curl localhost:2379]}", "runcmd[1]"),
        ("{runcmd: [until test -b a; do sleep 1; done; id etcd || useradd etcd]}", None),
        ("{runcmd: [a && /sbin/reboot, b]}", "runcmd[0]"),
        ("{runcmd: [echo reboot, test -e /run/reboot-required, reboot]}", None),
        ("{write_files: [{path: /c, content: 'A::Automatic-Reboot \"true\";'}]}", "write_files[0]"),
        ("{write_files: [{path: /c, content: '//A::Automatic-Reboot \"true\";'}]}", None),
        ("{apt: {conf: 'A::Automatic-Reboot \"true\";'}}", "apt.conf"),
        ("{write_files: [{path: /etc/cloud/cloud-init.disabled}]}", "write_files[0]"),
        ("{write_files: [{path: /etc/cloud/cloud-init.disabled, defer: true}]}", None),
        ("{bootcmd: [touch /etc/cloud/cloud-init.disabled]}", "bootcmd[0]"),
        ("{runcmd: [systemctl disable --now ssh]}", "runcmd[0]"),
        ("{runcmd: [systemctl disable ssh.socket, systemctl enable ssh.service]}", None),
        ("{runcmd: [sed -i 's/Port 22/Port 2222/' /etc/ssh/sshd_config]}", "runcmd[0]"),
        ("{write_files: [{path: /etc/ssh/sshd_config.d/a, content: Port 99}]}", "write_files[0]"),
        ("{write_files: [{path: /etc/ssh/sshd_config.d/a, content: Port 22}]}", None),
        ("{write_files: [{path: /root/.ssh/config, content: Port 99}]}", None),
        ("{password: a}", "password"),
        ("{password: a, chpasswd: {expire: false}}", None),
        ("{chpasswd: {users: [{name: debian, password: a}]}}", "chpasswd"),
        ("{chpasswd: {list: 'root:a'}}", None),
        ("{mounts: [[a, /srv, auto, x-systemd.requires=cloud-init.service]]}", "mounts"),
    ],
)
def test_only_evident_conflicts_are_reported(base, setting):
    text = f"{spec_of('c')}ssh: {{user: debian}}\nextra_user_data: {base}"
    spec, _ = parse_spec(text, source="c")
    cluster = Cluster(spec=spec, identity=determine_identity(spec, None, now=NOW))
    problems = (*check_site_rules(spec), *check_firewall(cluster))
    places = [problem.where for problem in problems if not problem.is_doubt]
    assert places == ([f"extra_user_data.{setting}"] if setting else [])
