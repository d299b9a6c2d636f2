"""The steps of docs/production.md that lead to a running cluster, and the nightly check."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from textwrap import indent

import yaml

from imagegen.builder.key_files import find_key_files
from tests.docs.pages import list_blocks, list_shell_lines, read_section
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.testbed import Testbed
from tests.helpers.command import append, edit, tree
from tests.helpers.releases import real_archive, upstream
from tests.helpers.s3_server import KEY_ID, SECRET

from .drill import require
from .install import pin_files, serve_folder
from .production_site import ADDRESSES, S3, STEPS, ProductionSite
from .workstation import Workstation

NIGHTLY_CHECK = tuple(list_shell_lines(read_section("automation", "A nightly check")))
PREPARATION = read_section("production", "Prepare for production")
NEW_SECRET = "another+secret"


def prepare(site: ProductionSite, first: Workstation, second: Workstation) -> None:
    commands = list(list_shell_lines(PREPARATION))
    first.type(*commands[:3])
    fill_in_spec(site, first, second)
    first.type(*commands[3:])
    shutil.copy(first.home / "demo-store.tgz", second.home)


def fill_in_spec(site: ProductionSite, first: Workstation, second: Workstation) -> None:
    credentials = dict(list_blocks(PREPARATION))["ini"].replace("YOUR_ID", KEY_ID)
    (first.folder / "restic.env").write_text(credentials.replace("YOUR_SECRET", SECRET))
    shutil.copy(site.storage / "server.pem", first.folder / "s3-ca.pem")
    marked = {
        "FIRST_SSH_KEY": first.public_key,
        "SECOND_SSH_KEY": second.public_key,
        "s3.example.org": S3,
        "# ca_file": "ca_file",
        **{address: f"{address}, interface: {INTERFACE}" for address in ADDRESSES.values()},
    }
    for placeholder, value in marked.items():
        edit(first.folder / "cluster.yaml", placeholder, value)


def go_into_production(site: ProductionSite, person: Workstation) -> None:
    for name in ADDRESSES:
        site.boot(person.output / "members" / name)
    commands = list(list_shell_lines(STEPS))[:-3]
    if yaml.safe_load((person.folder / "cluster.yaml").read_text()).get("authentication"):
        commands.insert(2, "imagegen auth apply cluster.yaml --ssh")  # the end of step 2
    output = person.type(*commands)
    require("test restore of backup" in output, output)


@contextmanager
def use_authentication(testbed: Testbed, person: Workstation) -> Iterator[None]:
    """Change the spec before the first boot. Debian's etcd is too old, so serve a release."""
    spec = person.folder / "cluster.yaml"
    with serve_folder(testbed, f"release-{person.home.name}") as (served, url):
        install = pin_files(real_archive(served, upstream("3.6"))[0], url=url)
        edit(spec, "\ninstall:\n", f"\ninstall:\n{indent(yaml.safe_dump(install), '  ')}")
        edit(spec, "\nbackup:\n", "\nbackup:\n  client: backup\n")
        append(spec, "  - {name: backup, access: root}\nauthentication: true\n")
        person.type("imagegen build cluster.yaml --force")
        yield


def replace_storage(site: ProductionSite, person: Workstation) -> None:
    """Take the steps for the backups' secrets that are not commands."""
    site.start_s3(NEW_SECRET)
    edit(person.folder / "restic.env", SECRET, NEW_SECRET)
    edit(person.folder / "cluster.yaml", "/etcd-backups", "/etcd-backups-2")


def require_no_member_keys(person: Workstation) -> None:
    """Check that only the folders for clients have private keys."""
    names = find_key_files(person.output, tree(person.output))
    others = [name for name in names if not name.startswith(("client/", "monitoring/"))]
    require(not others, f"private keys are back in the output: {others}")
