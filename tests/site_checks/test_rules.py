"""Warnings of a site's cloud-config that keeps a cluster from working."""

import pytest

from imagegen.cluster.cluster import Cluster
from imagegen.site_checks.firewall import check_firewall
from imagegen.site_checks.logins import check_root_login
from imagegen.site_checks.rules import check_site_rules
from imagegen.specification.read import parse_spec
from imagegen.store.identity import determine_identity
from tests.conftest import NOW
from tests.helpers.command import spec_of
from tests.site_checks.specs import list_uncertain_warnings

PLAIN = "\nfirst_boot: plain"
ALLOW_GROUPS = "echo AllowGroups remote >>c"
DROP = "iptables -P INPUT DROP"
NFTABLES = "{write_files: [{path: /n, content: 'hook input priority 0; policy drop; %s'}]}"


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
        (f"{{groups: [remote], runcmd: [{ALLOW_GROUPS}]}}", "runcmd[0]"),
        (f"{{runcmd: [{ALLOW_GROUPS}, groupadd -r remote]}}", "runcmd[0]"),
        (
            f"{{users: [default, {{name: a, groups: remote}}], runcmd: [{ALLOW_GROUPS}]}}",
            "runcmd[0]",
        ),
        (f"{{runcmd: [{ALLOW_GROUPS}]}}", None),
        (f"{{groups: [remote], runcmd: [{ALLOW_GROUPS}, usermod -aG remote debian]}}", None),
        (f"{{user: {{groups: [remote]}}, groups: [remote], runcmd: [{ALLOW_GROUPS}]}}", None),
        ("{groups: [remote], runcmd: [echo AllowGroups remote sudo >>c]}", None),
        ("{user: {groups: [remote]}, runcmd: [echo DenyGroups remote >>c]}", "runcmd[0]"),
        ("{packages: [curl, firewalld]}", "packages"),
        ("{packages: [[firewalld, '2.3']]}", "packages"),
        ("{packages: [firewalld-tests]}", None),
        ("{runcmd: [apt-get -y install firewalld]}", "runcmd[0]"),
        ("{packages: [firewalld], runcmd: [systemctl disable --now firewalld]}", None),
        ("{packages: [firewalld], runcmd: [firewall-cmd --add-port=2379-2380/tcp]}", None),
        (NFTABLES % "tcp dport 22 ip saddr 10.0.0.9 accept", "write_files[0]"),
        (NFTABLES % "ip saddr 127.0.0.0/8 accept", "write_files[0]"),
        (NFTABLES % "tcp dport 22 accept; ip saddr 10.0.0.0/8 accept", None),
        (NFTABLES % "tcp dport { 22, 2379-2381 } accept", None),
        (NFTABLES % "tcp dport 2380-2390 accept", "write_files[0]"),
        (NFTABLES % "udp dport 1024-65535 accept; chown 1000:3000 a", "write_files[0]"),
        (NFTABLES % "ip saddr 10.0.0.0/8 accept # not only dport 22", None),
        (f"{{runcmd: [{DROP}, iptables -A OUTPUT -p tcp --dport 1:65535 -j ACCEPT]}}", "runcmd[0]"),
        (f"{{runcmd: [{DROP} && a --dport 22 && iptables -A INPUT -s a -j ACCEPT]}}", None),
        ("{runcmd: [firewall-cmd --add-port=1024-65535/udp]}", "runcmd[0]"),
        ("{runcmd: [echo allowusers ops >>c]}", "runcmd[0]"),
        ('{write_files: [{path: /c, content: "Match Address a\\n  AllowUsers ops"}]}', None),
        (f"{{runcmd: [{DROP}, iptables -A INPUT -p tcp --dport 2000:3000 -j ACCEPT]}}", None),
        (f"{{runcmd: [{DROP}, iptables -A INPUT -p tcp --dport 22 -s a -j ACCEPT]}}", "runcmd[0]"),
        (
            f"{{runcmd: [{DROP}, iptables -A INPUT -p tcp --sport 1024:65535 --dport 443]}}",
            "runcmd[0]",
        ),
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
    places = [problem.where for problem in problems if not problem.is_uncertain]
    assert places == ([f"extra_user_data.{setting}"] if setting else [])


@pytest.mark.parametrize(
    ("command", "is_reported"),
    [
        *(
            (command, True)
            for command in ("shutdown -h now", "poweroff", "a && sudo /sbin/halt -p")
        ),
        *((command, True) for command in ("shutdown +1", "systemctl poweroff", "init 0")),
        *((command, True) for command in ("systemctl --no-block poweroff", "nohup shutdown -h 1")),
        *((command, False) for command in ("halt = 1", "shutdown = False")),
        *((command, False) for command in ("shutdown -r +1", "shutdown -c", "echo poweroff")),
        *(
            (command, False)
            for command in ("shutdown --reboot +1", "halt-app", "shutdown() { a; }")
        ),
    ],
)
def test_a_command_that_turns_the_machine_off(command, is_reported):
    doubts = list_uncertain_warnings(f"{spec_of('c')}extra_user_data: {{runcmd: ['{command}']}}")
    assert ["turns the machine off" in doubt.what for doubt in doubts] == [True] * is_reported


KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4"


@pytest.mark.parametrize(
    ("site", "are_doubts"),
    [
        ("{}", [True]),
        (f"{{users: [{{name: root, ssh_authorized_keys: [{KEY}f other comment]}}]}}", [False]),
        (f"{{users: [{{name: root, ssh_authorized_keys: [{KEY}g]}}]}}", []),
        ("{disable_root: false}", []),
    ],
)
def test_root_needs_a_key_that_the_default_user_lacks(site, are_doubts):
    logins = f"ssh: {{user: root}}\nssh_authorized_keys: [{KEY}f]\n"
    spec, _ = parse_spec(f"{spec_of('c')}{logins}extra_user_data: {site}", source="c")
    assert [problem.is_uncertain for problem in check_root_login(spec)] == are_doubts
