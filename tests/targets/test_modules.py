"""The table of modules is complete, and a build imports only what it uses."""

import pkgutil
import subprocess
import sys
from importlib import import_module

from imagegen import targets
from imagegen.targets.target import MODULES
from tests.conftest import EXAMPLES

COMMON = {"capabilities", "limits", "target"}


def test_the_table_has_every_target():
    names = {module.name for module in pkgutil.iter_modules(targets.__path__)} - COMMON
    defined = {
        name: {target.name for target in import_module(f"imagegen.targets.{name}").TARGETS}
        for name in names
    }
    assert defined == {name: set(listed) for name, listed in MODULES.items()}


def test_a_build_imports_only_its_target_and_features(tmp_path):
    script = (
        "import atexit, sys; from imagegen.cli.entry import main; "
        "atexit.register(lambda: print(*sys.modules)); main()"
    )
    command = (sys.executable, "-c", script, "build", EXAMPLES / "smallest.yaml")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    imported = {word.removeprefix("imagegen.") for word in done.stdout.split()}
    assert {name for name in imported if name.startswith("targets.")} == {
        f"targets.{name}" for name in (*COMMON, "nocloud")
    }
    features = {"pki.imported_certificates", "output.backup_secrets", "output.terraform_module"}
    assert not imported & {*features, "day2", "inspection", "lab", "live"}
