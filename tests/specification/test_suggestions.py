"""Test the hints for common mistakes in a spec."""

import pytest

from imagegen.base.problems import ProblemsError, Severity
from imagegen.specification.read import parse_spec
from tests.specification.specs import SHA

VALID = """\
cluster: lab
members:
  - name: a
    address: 10.0.0.11
  - name: b
    address: 10.0.0.12
  - name: c
    address: 10.0.0.13
"""
MAC = "address: 10.0.0.11\n    mac: "

SUITES = ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")

#: A part of the spec, a wrong replacement, and text in the hint.
REPLACED = [
    ("cluster: lab", "cluster lab", "colon"),
    ("cluster: lab", "cluster:lab", "colon"),
    ("cluster: lab", "name: lab", "use cluster "),
    ("cluster: lab", "cluster_name: lab", "use cluster "),
    ("cluster: lab", "clutser: lab", "did you mean cluster?"),
    ("cluster: lab", 'cluster: "lab', "quote"),
    ("cluster: lab", "cluster: “lab”", "write lab"),
    ("cluster: lab", "cluster: Lab_1", "write lab-1"),
    ("cluster: lab", "cluster: lab.example.org", "write lab"),
    ("cluster: lab", "cluster: my cluster", "write my-cluster"),
    ("cluster: lab", "cluster: [lab]", "lower-case letters"),
    ("cluster: lab", "cluster: off", 'quote it: "off"'),
    ("cluster: lab", "cluster: 010", 'quote it: "010"'),
    ("members:", "member:", "did you mean members?"),
    ("members:", "nodes:", "use members "),
    ("members:", "servers:", "use members "),
    ("    address: 10.0.0.11", "\taddress: 10.0.0.11", "spaces"),
    ("  - name: a", "\t- name: a", "spaces"),
    ("name: a", "name: @a", "@"),
    ("    address: 10.0.0.12", "   address: 10.0.0.12", "indentation"),
    (
        "- name: a\n    address: 10.0.0.11",
        "- {name: a, address 10.0.0.11}",
        "after address",
    ),
    ("- name: a\n    address: 10.0.0.11", "- {name: a, address:10.0.0.11}", "after address"),
    (
        "- name: a\n    address: 10.0.0.11",
        "- name a\n    address 10.0.0.11",
        "after name",
    ),
    ("address: 10.0.0.11", "ip: 10.0.0.11", "use address "),
    ("address: 10.0.0.11", "adress: 10.0.0.11", "did you mean address?"),
    ("address: 10.0.0.11", "address: 10.0.0.11/24", "`address: 10.0.0.11`"),
    ("address: 10.0.0.11", "address: 10.0.0.11:2379", "write 10.0.0.11"),
    ("address: 10.0.0.11", "address: https://10.0.0.11:2379", "write 10.0.0.11"),
    ("address: 10.0.0.11", "address: https://[fd00::11]:2379", "write fd00::11"),
    ("address: 10.0.0.11", "address: a.example.org", "dns_names"),
    ("address: 10.0.0.11", "address: 10.0.11", "such as 10.240.0.11"),
    ("address: 10.0.0.11", "address:", "such as 10.240.0.11"),
    ("address: 10.0.0.12", "address: 10.0.0.11", "own address"),
    ("name: b", "name: a", "unique"),
    ("name: b", "hostname: b", "use name "),
    ("address: 10.0.0.11", f"{MAC}52:54:00:11:22:33", "quote it"),
    ("address: 10.0.0.11", f"{MAC}52-54-00-AA-BB-CC", "write 52:54:00:aa:bb:cc"),
    ("address: 10.0.0.11", f"{MAC}5254.00aa.bbcc", "write 52:54:00:aa:bb:cc"),
    ("address: 10.0.0.11", f"{MAC}52:54:00:aa:bb", '"52:54:00:12:34:56"'),
]

#: A wrong line at the end of the spec, and text in the hint.
ADDED = [
    ("network: {prefix: /24}", "write 24"),
    ("network: {prefix: 255.255.255.0}", "write 24"),
    ("network: {netmask: 255.255.255.0}", "use prefix "),
    ("network: {prefix: 24, renderer: ifupdown}", "`mac`"),
    ("network: {dhcp: yes}", "write true"),
    ("network: {dhcp: true, nameservers: [10.0.0.2]}", "use dns "),
    ("network: {dhcp: true, vlan: vlan100}", "write 100"),
    ("network: {dhcp: true, vlan: 010}", "decimal"),
    ("gateway: 10.0.0.1", "members or network"),
    ("mac: 52:54:00:aa:bb:cc", "to members"),
    ("data_disk: /dev/vdb", "write {device: /dev/vdb}"),
    ("disk: /dev/vdb", "use data_disk "),
    ("data_disk: {path: /dev/vdb}", "use device "),
    ("data_disk: {device: vdb}", "write /dev/vdb"),
    ("data_disk: {device: LABEL=etcd}", "such as /dev/disk/by-id/"),
    ("pki: {ca_key: ca-key.pem}", "write imports: {ca: "),
    (
        "pki: {imports: {members: {a: {server: {certificate: c, key: k}, key: k}}}}",
        "to pki.imports.members.a.server",
    ),
    ("install: package", "write {mode: MODE}"),
    ("install: release", "write {mode: MODE}"),
    ("install: {mode: pakage}", "did you mean package?"),
    ("install: {package: etcd-server}", "did you mean packages?"),
    (
        f"install: {{release: {{version: 3.7.3, sha256: {{amd64: {SHA}}}}}}}",
        "write `mode: release`",
    ),
    ("install: {release: 3.7.3}", "write {version: VERSION, sha256: "),
    ('install: {mode: release, release: {version: "3.7", sha256: {}}}', '"3.'),
    ("install: {mode: release, release: {version: v3.6.14, sha256: {}}}", "write 3.6.14"),
    ("install: {mode: release, release: {version: 3.5.2, sha256: {}}}", "use 3.5.3 or newer"),
    ("etcd: {version: v3.6.14}", "write 3.6.14"),
    ("etcd: {version: 3.5.2}", "use 3.5.3 or newer"),
    ("install: {mode: release, version: 3.7.3}", "to install.release"),
    ("install: {proxy: http://proxy:3128}", "install.release or install.apt"),
    ("distribution: trixie", "write debian-13"),
    ("distribution: bookworm", "write debian-12"),
    ("distribution: debian 13", "did you mean debian-13?"),
    ("distribution: 13", "write debian-13"),
    ("secrets: \uff53plit", "did you mean split?"),
    ("distribution: 24.04", "write ubuntu-24.04"),
    ("ssh_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== me]", "use ssh_authorized_keys "),
    ("ssh_authorized_keys: [~/.ssh/id_ed25519.pub]", "authorized_keys"),
    ("users: [ops]", "write {name: ops}"),
    ("users: ops", "- {name: ops}"),
    ("users: {ops: {sudo: true}}", "- {name: ops}"),
    ('users: [{name: ops, sudo: "ALL=(ALL) ALL"}]', "write true or false"),
    ("ntp: pool.ntp.org", "write {servers: [SERVERS]}"),
    ("ntp: [pool.ntp.org]", "write {servers: [SERVERS]}"),
    ("ntp: {servers: [server ntp.example.org iburst]}", "write ntp.example.org"),
    ("ntp: {servers: ['10.0.0.9:123']}", "write 10.0.0.9"),
    ("hosts: {address: 10.0.0.1, names: [x]}", "- {address: 10.0.0.1, names: [x]}"),
    ("etcd: {auto_compaction: 8}", "such as 8h"),
    ("etcd: {quota: 8}", "write 8GiB"),
    ("etcd: {quota: 8 GB}", "write 8GiB"),
    ("etcd: {quota: 8g}", "write 8GiB"),
    ("etcd: {quota: 2_147_483_648}", "a number of bytes"),
    ("etcd:\n  quota 8GiB", "after quota"),
    ("etcd: {quota_backend_bytes: 8589934592}", "`quota: 8589934592`"),
    ("etcd: {heartbeat_interval: 100}", "`heartbeat_interval_ms: 100`"),
    ("etcd: {heartbeat_interval_ms: 100ms}", "number of milliseconds"),
    ("etcd: {heartbeat_interval_ms: 1s}", "number of milliseconds"),
    ("etcd: {election_timeout_ms: 2 s}", "number of milliseconds"),
    ("pki: {ca_days: 10y}", "number of days"),
    ("pki: {leaf_days: 8760h}", "number of days"),
    ("pki: {leaf_days: 12 months}", "number of days"),
    ("clients: [{name: x, days: 1 year}]", "number of days"),
    ("network: dhcp", "write {dhcp: true}"),
    ("etcd: {client_port: 2379/tcp}", "write 2379"),
    ("etcd: {client_port: 2380}", "ports"),
    ("etcd: {ETCD_LOG_LEVEL: debug}", "settings: {ETCD_LOG_LEVEL: debug}"),
    ("etcd: {settings: {ETCD_LOG_LEVLE: debug}}", "did you mean ETCD_LOG_LEVEL?"),
    ("etcd: {settings: [ETCD_LOG_LEVEL=debug]}", "`settings: {ETCD_LOG_LEVEL: debug}`"),
    ("etcd: {settings: {log-level: debug}}", "write ETCD_LOG_LEVEL"),
    ("etcd: {settings: {ETCD_snapshot_count: 5}}", "write ETCD_SNAPSHOT_COUNT"),
    ("etcd: {settings: {ETCDCTL_API: 3}}", "ETCD_LOG_LEVEL"),
    ("etcd: {settings: {GOMAXPROCS: 2}}", "ETCD_LOG_LEVEL"),
    ("etcd: {settings: {HTTP_PROXY: http://proxy:3128}}", "ETCD_LOG_LEVEL"),
    ("etcd: {settings: {ETCD_SNAPSHOT_COUNT: 010}}", "decimal number"),
    ("etcd: {settings: {ETCD_QUOTA_BACKEND_BYTES: 2_147_483_648}}", "decimal number"),
    ("etcd: {settings: {ETCD_QUOTA_BACKEND_BYTES: 0x80000000}}", "decimal number"),
    ("etcd: {settings: {ETCD_QUOTA_BACKEND_BYTES: '0x80000000'}}", "decimal number"),
    ("etcd: {settings: {ETCD_CORS: *}}", "*"),
    ("etcd: {settings: {ETCD_CORS: *any}}", "*"),
    ("etcd: {settings: {ETCD_LOG_OUTPUTS: 'stderr, stdout'}}", "stderr,stdout"),
    (f"etcd: {{settings: {{ETCD_CIPHER_SUITES: '{', '.join(SUITES)}'}}}}", ",".join(SUITES)),
    ("etcd: {settings: {ETCD_CIPHER_SUITES: [A, B]}}", "write A,B"),
    ("ETCD_LOG_LEVEL: debug", "settings: {ETCD_LOG_LEVEL: debug}"),
    ("settings: {ETCD_LOG_LEVEL: debug}", "to etcd"),
    ("pki: {algorithm: rsa}", "rsa-2048"),
    ("pki: {ca: ca.pem}", "write imports: {ca: {certificate: ca.pem, key: ca-key.pem}}"),
    ("algorithm: ed25519", "to pki"),
    ("bootstrap_until: tomorrow", "RFC 3339"),
    ("bootstrap_until: 2027-01-01", "RFC 3339"),
    ("secrets: vault", "one of: embed, split, external"),
    ("after_boot: yes", "one of: keep, scrub"),
    ("runcmd: [ls]", "extra_user_data"),
    ("packages: [vim]", "extra_user_data"),
    ("cluster: two", "remove one"),
    ("hosts: [x", "bracket"),
    ("---\ncluster: x", "---"),
]

#: An invalid spec, and text in the hint.
SPECS = [
    ("cluster: lab", "`address`"),
    ("cluster: lab\nmembers: {a: 10.0.0.11}", "- {name: a, address: 10.0.0.11}"),
    ("cluster: lab\nmembers:\n  a:\n    address: 10.0.0.11", "- {name: a, "),
    ("cluster: lab\nmembers: [10.0.0.11]", "write {name: NAME, address: ADDRESS}"),
    ("cluster: lab\nmembers: [a=https://10.0.0.11:2380]", "write {name: a, address: 10.0.0.11}"),
    ("cluster: lab\nmembers: a, b", "- {name: NAME, address: ADDRESS}"),
    ("- cluster: lab", "dash"),
    ("format: 2\ncluster: lab\nmembers: {new: way}", "format 1"),
    ("#cloud-config\nhostname: a", "imagegen inspect"),
    ("", "imagegen init"),
]

CASES = [
    *((VALID.replace(old, new, 1), words) for old, new, words in REPLACED),
    *((f"{VALID}{line}\n", words) for line, words in ADDED),
    *SPECS,
]


@pytest.mark.parametrize(("text", "words"), CASES, ids=[words for _, words in CASES])
def test_first_error_has_a_suitable_hint(text: str, words: str) -> None:
    with pytest.raises(ProblemsError) as caught:
        parse_spec(text, source="c.yaml")
    errors = [p for p in caught.value.problems if p.severity is Severity.ERROR]
    assert words in errors[0].hint


@pytest.mark.parametrize(
    "members",
    [
        "a=https://10.0.0.11:2380,b=https://10.0.0.12:2380",
        "|\n  a,10.0.0.11\n  b,10.0.0.12",
        "\n  a,10.0.0.11\n  b,10.0.0.12",
        "|\n  name;address\n  a;10.0.0.11\n  b;10.0.0.12",
        "|\n  10.0.0.11 a.example.org a\n  10.0.0.12 b.example.org b",
        "{a: 10.0.0.11, b: {ansible_host: 10.0.0.12, ansible_user: root}}",
        "|\n  8e9e05c52164694d, started, a, https://10.0.0.11:2380, https://10.0.0.11:2379, false\n"
        "  91bc3c398fb3c146, started, b, https://10.0.0.12:2380, https://10.0.0.12:2379, false",
        "|\n  a ansible_host=10.0.0.11 ansible_user=root\n  b ansible_host=10.0.0.12",
    ],
)
def test_hint_for_members_from_another_tool_is_a_valid_list(members: str) -> None:
    with pytest.raises(ProblemsError) as caught:
        parse_spec(f"cluster: lab\nmembers: {members}\n", source="c.yaml")
    [problem] = caught.value.problems
    items = problem.hint.partition(":")[2]
    spec, _ = parse_spec(f"cluster: lab\nmembers:{items}\n", source="c.yaml")
    assert [(member.name, str(member.address)) for member in spec.members] == [
        ("a", "10.0.0.11"),
        ("b", "10.0.0.12"),
    ]


def test_line_and_column_are_shown() -> None:
    with pytest.raises(ProblemsError) as caught:
        parse_spec(VALID.replace("10.0.0.12", "10.0.0.300"), source="c.yaml")
    assert str(caught.value).splitlines()[1:3] == [
        "        address: 10.0.0.300",
        "                 ^",
    ]


@pytest.mark.parametrize(
    "settings",
    [
        "extra_user_data: {chpasswd: {list: 'root:hunter2'}, hostname: [x}",
        "install: {apt: {proxy: 'ftp://me:hunter2@proxy'}}",
        "etcd: {version: 'hunter2hunter2hunter2hunter2hunter2hunter2'}",
    ],
)
def test_passwords_are_not_shown(settings: str) -> None:
    with pytest.raises(ProblemsError) as caught:
        parse_spec(f"{VALID}{settings}\n", source="c.yaml")
    assert not any("hunter2" in problem.excerpt for problem in caught.value.problems)
    assert "me:hunter2@" not in str(caught.value)


@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("ssh_user: root", ["`User`", "leave out"]),
        ("ansible_user: root", ["`User`"]),
        ("user: root", ["`User`"]),
        ("ssh: {user: root}", ["`User`"]),
        ("ansible_port: 2222", ["`Port`"]),
        ("ansible_ssh_private_key_file: id", ["`IdentityFile`"]),
        ("ssh_address: root@10.0.0.13", ["`ssh_address: 10.0.0.13`", "`User`"]),
        ("ssh_address: c.example.org:2222", ["`ssh_address: c.example.org`", "`Port`"]),
        ("ssh_address: root@[fd00::13]:22", ['`ssh_address: "fd00::13"`']),
        ("access_ip: 10.1.0.13", ["peer_address for", "client_address for"]),
    ],
)
def test_hint_for_a_variable_of_one_host_in_an_inventory(setting: str, words: list[str]) -> None:
    with pytest.raises(ProblemsError) as caught:
        parse_spec(f"{VALID}    {setting}\n", source="c.yaml")
    [problem] = caught.value.problems
    assert all(word in problem.hint for word in words), problem.hint
