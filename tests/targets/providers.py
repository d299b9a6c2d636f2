"""Set up the Terraform example with a real provider."""

import shutil
from pathlib import Path

from tests.conftest import EXAMPLES, require_program
from tests.helpers.command import Run
from tests.helpers.quotations import not_prose


def prepare_terraform(folder: Path, name: str, source: str) -> dict[str, str]:
    """Set up the example with a provider's resource; return the environment that finds it."""
    provider = Path(require_program(f"terraform-provider-{name}")).resolve()
    require_program("tofu")
    version = provider.name.rpartition("_v")[2]
    mirror = folder / "mirror/registry.opentofu.org" / source / version / provider.parent.name
    mirror.parent.mkdir(parents=True)
    mirror.symlink_to(provider.parent)
    (folder / "tofurc").write_text(
        f'provider_installation {{\n filesystem_mirror {{\n path = "{folder}/mirror"\n }}\n}}\n'
    )
    shutil.copy(EXAMPLES / "terraform/cluster.yaml", folder)
    shutil.copy(EXAMPLES / f"terraform/providers/{name}.tf", folder)
    main = (EXAMPLES / "terraform/main.tf").read_text()
    (folder / "main.tf").write_text(main.partition(not_prose("# This resource stands for"))[0])
    assert Run("build", "cluster.yaml", cwd=folder).status == 0
    return {"TF_CLI_CONFIG_FILE": str(folder / "tofurc")}
