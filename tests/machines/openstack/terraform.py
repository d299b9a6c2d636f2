"""Apply the example for OpenStack's provider, and rename the members' network."""

import subprocess

from tests.harness.virtual.host import wait_for
from tests.helpers.quotations import not_prose
from tests.targets.providers import prepare_terraform

from ..drill import require
from .cloud import Cloud, format_exports


def rename_network(cloud: Cloud) -> str:
    """Check that the plan stays empty, and that the example's line is the reason."""
    (folder := cloud.testbed.work / "terraform").mkdir()
    variables = prepare_terraform(folder, "openstack", "terraform-provider-openstack/openstack")
    variables |= {
        "TF_VAR_image": cloud.ask("image show debian")["id"],
        "TF_VAR_flavor": cloud.ask("flavor show medium")["id"],
        "TF_VAR_network": cloud.create_network("first-name", "192.0.2.0/24"),
    }

    def run_tofu(arguments: str, status: int = 0) -> subprocess.CompletedProcess[str]:
        script = f'{format_exports("user", **variables)}; cd "$0"; tofu {arguments} -no-color'
        done = cloud.testbed.network.client("sh", "-c", script, str(folder), timeout=900)
        require(done.returncode == status, f"tofu {arguments}: {done.stdout}{done.stderr}")
        return done

    run_tofu("init")
    run_tofu("apply -auto-approve")
    cloud.run("network set --name second-name first-name")
    servers = cloud.ask("server list --name ^demo-")
    events = [{"name": "network-changed", "server_uuid": server["ID"]} for server in servers]
    cloud.post("/v2.1/os-server-external-events", {"events": events})
    wait_for(
        lambda: "first-name" not in cloud.run("server list"),
        what="Nova's record of the new name",
        timeout=120,
    )
    run_tofu("plan -detailed-exitcode")

    example = folder / "openstack.tf"
    example.write_text(example.read_text().replace(", network]", "]"))
    plan = run_tofu("plan -detailed-exitcode", status=2).stdout
    require(not_prose("3 to destroy") in plan, plan)
    run_tofu("destroy -auto-approve")
    return "the plan is empty; without `network` in ignore_changes, it destroys all members"
