"""Members on machines that exist, behind a jump host, with real systemd, sshd, apt and etcd."""

import shutil
from contextlib import ExitStack, closing, contextmanager

import pytest

from imagegen.documents import guest
from tests.harness.namespaces.cluster import NamespaceCluster, booted, require_namespaces
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.systemd import Existing, Packaged
from tests.helpers.command import Run, append, edit
from tests.helpers.releases import real_archive
from tests.real_etcd import jump_host
from tests.real_etcd.jump_host import JumpHost, find_command
from tests.real_etcd.specs import URL, spec_of

pytestmark = pytest.mark.etcd
INIT = (
    *("init", "--cluster", "small", "--distribution", "debian-12"),
    *("--existing", "192.0.2.11,192.0.2.37,192.0.2.5"),
)


@contextmanager
def rent_machines(folder, etcd):
    """Build the folder's spec. Yield the jump host, and the printed command that installs."""
    require_namespaces(etcd)
    append(folder / "cluster.yaml", jump_host.SETTING)
    built = Run("build", cwd=folder)
    assert built.status == 0, built.err
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder / "lab", ignore_errors=True)
        cluster = NamespaceCluster(
            folder / "out/small", etcd, folder / "lab", stack, machine=Existing
        )
        stack.enter_context(cluster.serving(folder))
        jump = JumpHost(cluster)
        stack.callback(jump.close)
        yield jump, find_command(built.out, "member install") + " --yes"


def test_installed_renewed_and_replaced(tmp_path):
    offer(tmp_path, package("3.4"), package("3.4", "etcd-client"))
    assert Run(*INIT, cwd=tmp_path).status == 0
    with rent_machines(tmp_path, "3.4") as (jump, install):
        cluster, last = jump.cluster, jump.cluster["small-3"]
        old_script = shutil.copy(cluster.output / "members/small-3/existing/install.sh", tmp_path)
        last.run("mkdir", "-p", "/var/lib/etcd/member")
        jump.type(install, status=1)
        assert all(
            member.run("test", "-e", guest.EXISTING).returncode for member in cluster.members
        )
        last.run("rm", "-r", "/var/lib/etcd")
        jump.type(install)
        jump.type("imagegen diff cluster.yaml --ssh --exit-code")

        with cluster.written_to():
            jump.type("imagegen certs renew cluster.yaml --ssh --yes")
            before = last.etcd, last.run("cat", "/etc/etcd/server.pem").stdout
            assert last.run_script(old_script).returncode == 0
            assert (last.etcd, last.run("cat", "/etc/etcd/server.pem").stdout) == before

            last.stop()
            last.run("rm", "-r", "/var/lib/etcd/member")
            assert last.run_script(old_script).returncode == 1
            replace = f"imagegen member replace cluster.yaml {last.name}"
            jump.type(find_command(jump.type(replace), "member install") + " --yes")
            jump.type(f"{replace} --wait 5m")
        jump.type("imagegen diff cluster.yaml --ssh --exit-code")
        jump.type("imagegen status cluster.yaml")
        assert last.run("hostname").stdout == "rented\n"


def test_a_release_after_a_wrong_url(tmp_path):
    archive, _ = real_archive(tmp_path, "3.7")
    assert Run(*INIT, "--etcd", archive, cwd=tmp_path).status == 0
    edit(tmp_path / "cluster.yaml", "  release:\n", f"  release:\n    url: '{URL}.wrong'\n")
    with rent_machines(tmp_path, "3.7") as (jump, install):
        jump.type(f"{install} --wait 5s", status=1)
        edit(tmp_path / "cluster.yaml", ".wrong", "")
        jump.type(install)
        jump.type("imagegen diff cluster.yaml --ssh --exit-code")
        assert jump.cluster.etcdctl("put", "a", "b") == "OK"


def test_a_machine_joins_members_from_seeds(tmp_path):
    offer(tmp_path, package("3.4"), package("3.4", "etcd-client"))
    settings = f"distribution: debian-12\n{jump_host.SETTING}"
    with (
        booted(spec_of("ab") + settings, "3.4", tmp_path, tmp_path, Packaged) as cluster,
        closing(JumpHost(cluster)) as jump,
        cluster.written_to(),
    ):
        (tmp_path / "cluster.yaml").write_text(spec_of("abc") + settings)
        add = "imagegen member add cluster.yaml c"
        steps = jump.type(f"{add} --target existing")
        cluster.machine_kind = Existing
        jump.ssh.start_server(cluster.new_machine("c"))
        jump.type(find_command(steps, "member install") + " --yes")
        jump.type(f"{add} --wait 5m")
        jump.type("imagegen certs renew cluster.yaml --ssh --yes")
        jump.type("imagegen diff cluster.yaml --ssh --exit-code")
        jump.type("imagegen status cluster.yaml")
        assert [cluster.run(name, "hostname").stdout for name in "ac"] == ["a\n", "rented\n"]
