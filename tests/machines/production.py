"""Follow docs/production.md, the nightly check and docs/lost-workstation.md as printed."""

import re
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.docs.pages import list_shell_lines, read, split_sections
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import EXAMPLE, Testbed, example
from tests.harness.writer import PREFIX, Writer
from tests.helpers.command import edit
from tests.helpers.git import commit_and_clone
from tests.helpers.kinds import list_kinds
from tests.helpers.s3_server import SECRET

from .by_hand import by_hand
from .drill import require
from .production_site import ADDRESSES, ProductionSite
from .production_steps import (
    NIGHTLY_CHECK,
    go_into_production,
    prepare,
    replace_storage,
    require_no_member_keys,
    use_authentication,
)
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios
from .shared_machines import shared_machines
from .stolen_member import stolen_member
from .workstation import Workstation

ETCDCTL = "cd out/demo/client; set -a; . ./etcdctl.env; etcdctl"
READ_PRIORITIES = (
    "pid=$(pidof etcd); ps -o nice= $pid; ionice -p $pid; cat /proc/$pid/oom_score_adj"
)


def _check_site(site: ProductionSite, person: Workstation) -> None:
    site.check_monitoring()
    site.check_firewalls()
    output = person.type("imagegen diff cluster.yaml --ssh --exit-code")
    require(not re.search(r"(?m)^(?:warning|note)", output), output)


def _replace_member(site: ProductionSite, person: Workstation) -> None:
    site.power_off("demo-2")
    person.forget_host_keys()
    command = "imagegen member replace cluster.yaml demo-2"
    wait_for(lambda: not person.try_typing(command).returncode, what="a new seed", timeout=300)
    site.boot(person.output / "members/demo-2")
    person.type(f"{command} --wait 15m")
    site.machines["demo-2"].wait_for_success("systemctl is-active imagegen-backup.timer")


def _try_nightly_check(site: ProductionSite, person: Workstation) -> None:
    clone = commit_and_clone(person.folder, person.home / "night")
    for secret in ("restic-password", "restic.env"):  # git does not have them
        shutil.copy(person.folder / secret, clone)

    def check_failure(evidence: str) -> None:
        done = person.try_typing(f"cd {clone}", *NIGHTLY_CHECK)
        require(bool(done.returncode) and evidence in done.stdout[-1500:], done.stdout)

    person.type(f"cd {clone}", *NIGHTLY_CHECK)

    machine = site.machines["demo-3"]
    machine.sh("""
        systemctl stop etcd; mv /var/lib/etcd/member /data
        mount -t tmpfs -o size=300M,uid=etcd,mode=700 small /var/lib/etcd
        mv /data /var/lib/etcd/member; systemctl start etcd
    """)
    check_failure("warning[disk-full]")
    machine.sh("""
        systemctl stop etcd; mv /var/lib/etcd/member /data; umount /var/lib/etcd
        mv /data /var/lib/etcd/member; systemctl start etcd
    """)

    snapshots = site.storage / "buckets/etcd-backups/snapshots"
    snapshots.rename(site.storage / "away")
    check_failure("warning[backup]")
    shutil.copytree(site.storage / "away", snapshots, dirs_exist_ok=True)

    site.start_s3("a secret that nobody has")
    check_failure("signature")
    site.start_s3(SECRET)


def _hand_out(person: Workstation, files: Path) -> None:
    """Give the writer the files of the client `app`, under the names that it reads."""
    for name in ("ca.pem", "app.pem", "app-key.pem"):
        shutil.copy(person.output / "client" / name, files / name.replace("app", "client"))


def _take_over(site: ProductionSite, lost: Workstation, person: Workstation, files: Path) -> None:
    sections = split_sections(read(Path("docs/lost-workstation.md"))).values()
    get_in, ssh_key, keys, authorities, _, backups, last = sections
    spec, colleague = person.folder / "cluster.yaml", Workstation(site.testbed, "third")

    person.type(*list_shell_lines(get_in))
    edit(spec, lost.public_key, colleague.public_key)
    for command in list_shell_lines(ssh_key):
        person.type(command)
    colleague.type(*(f"ssh debian@{address} sudo true" for address in ADDRESSES.values()))
    person.type(*list_shell_lines(keys))
    require_no_member_keys(person)
    for step in re.split(r"(?m)^\d\. ", authorities)[1:]:
        person.type(*list_shell_lines(step))
        require_no_member_keys(person)
        _hand_out(person, files)
        site.install_monitoring(person)
    replace_storage(site, person)
    for command in list_shell_lines(backups + last):
        person.type(command)
        require_no_member_keys(person)


def _list_access(lost: Workstation) -> list[bool]:
    """Try each member with the SSH key and the client's certificate, and then the S3 key."""
    commands = ["timeout 20 imagegen backup list cluster.yaml"]
    curl = "curl --fail --insecure --noproxy '*' --cert client.pem --key client-key.pem"
    for address in ADDRESSES.values():
        commands.append(f"ssh -o BatchMode=yes debian@{address} true")
        commands.append(f"cd out/demo/client; {curl} https://{address}:2379/version")
    return [lost.try_typing(command).returncode == 0 for command in commands]


def _check_no_key_is_signed_again(lost: Path, store: Path) -> None:
    old_keys = [
        load_pem_private_key(file.read_bytes(), None).public_key()
        for file in lost.glob("generations/**/*-key.pem")
    ]
    certificates = [
        certificate
        for file in store.glob("generations/**/*.pem")
        if file.read_text().startswith("-----BEGIN CERTIFICATE")
        for certificate in x509.load_pem_x509_certificates(file.read_bytes())
    ]
    for name in ("client-ca.pem", "peer-ca.pem"):
        [authority] = x509.load_pem_x509_certificates((store / name).read_bytes())
        keys = [item.public_key() for item in certificates if item.issuer == authority.subject]
        require(len(keys) > 3 and len(old_keys) > 3, "the stores lack their files")
        require(not any(key in old_keys for key in keys), f"{name} has signed a lost key")


def _check_old_repository(person: Workstation) -> None:
    [password] = person.folder.glob("restic-password.*")
    spec = (person.folder / "cluster.yaml").read_text().replace("-backups-2", "-backups")
    (person.folder / "old.yaml").write_text(spec.replace("restic-password", password.name))
    person.type("imagegen backup restore old.yaml old.db")


def _lose_workstation(site: ProductionSite, lost: Workstation, person: Workstation) -> str:
    require(all(access := _list_access(lost)), f"{access}")
    (files := site.testbed.work / "app").mkdir()
    _hand_out(lost, files)
    urls = (f"https://{address}:2379" for address in ADDRESSES.values())
    command = (sys.executable, "-m", "tests.harness.writer", str(files), str(files / "log"), *urls)
    writer = site.testbed.network.spawn(*command, log=files / "errors")
    try:
        _take_over(site, lost, person, files)
        require(writer.poll() is None, (files / "errors").read_text())
    finally:
        end(writer)
    writes = Writer(files / "log").writes()
    keys = person.type(f"{ETCDCTL} get --prefix {PREFIX} --keys-only").split()
    require(
        bool(keys) and {f"{PREFIX}{n}" for n in writes.acknowledged} <= {*keys}, "writes are lost"
    )
    require(not any(access := _list_access(lost)), f"the lost workstation has access: {access}")
    _check_no_key_is_signed_again(lost.folder / "pki/demo", person.folder / "pki/demo")
    _check_old_repository(person)
    return str(writes)


def production(testbed: Testbed) -> str:
    """Go into production, replace a member, and lose the first person's workstation."""
    first, second = Workstation(testbed, "first"), Workstation(testbed, "second")
    with ExitStack() as resources:
        site = ProductionSite(testbed, resources)
        site.start_s3(SECRET)
        site.boot_prometheus(first, second)
        prepare(site, first, second)
        go_into_production(site, first)
        site.install_monitoring(first)
        _check_site(site, first)
        _replace_member(site, first)
        _check_site(site, first)
        _try_nightly_check(site, first)
        writes = _lose_workstation(site, first, second)
        _check_site(site, second)
        site.end_with_power_cut(second)
    return writes


def no_false_alarm(testbed: Testbed) -> str:
    """Rotate the peers' CA and reboot, with authentication. Neither may look like a fault."""
    person, second = Workstation(testbed, "rotating"), Workstation(testbed, "watching")
    with ExitStack() as resources:
        site = ProductionSite(testbed, resources)
        site.start_s3(SECRET)
        site.boot_prometheus(person)
        prepare(site, person, second)
        resources.enter_context(use_authentication(testbed, person))
        go_into_production(site, person)
        site.install_monitoring(person)
        site.check_monitoring()
        for change in ("certs rotate-ca cluster.yaml --peer", "reboot cluster.yaml"):
            person.type(f"imagegen {change} --ssh --yes")
            output = person.type("imagegen status cluster.yaml --ssh --verbose")
            require(
                not {"crashes", "rejected-client", "stalled-disk"} & {*list_kinds(output)}, output
            )
        site.check_monitoring()
        fired = site.query('count_over_time(ALERTS{alertstate="firing"}[1d])')
        require(not fired, f"{fired}")
        site.end_with_power_cut(person)
    return "no finding and no alert"


def priorities(testbed: Testbed) -> str:
    """Boot a virtual machine with the example's base file: a container may not raise priorities."""
    base = yaml.safe_load((EXAMPLE.parent / "production/base.yaml").read_text())
    with testbed.cluster(testbed.build("priorities", example(1, extra_user_data=base))) as cluster:
        cluster.power_on(seed=0, stagger=0)
        cluster.wait_for_state("healthy")
        found = ", ".join(cluster.members[0].sh(READ_PRIORITIES).splitlines())
    require(found == "-10, best-effort: prio 0, -999", found)
    return f"etcd's priorities for the CPU, the disk and the OOM killer: {found}"


SCENARIOS = [
    Scenarios(
        "production",
        [CLOUD_TRIXIE],
        {
            "production": production,
            "stolen-member": stolen_member,
            "shared-machines": shared_machines,
            "by-hand": by_hand,
        },
    ),
    Scenarios("production", [CLOUD_TRIXIE], {"priorities": priorities}, NeedsVm.KERNEL),
    Scenarios(
        "half-broken", [CLOUD_TRIXIE], {"no-false-alarm": no_false_alarm}, measures_elections=True
    ),
]
