"""The table of modules is complete, and a build imports only the target that it uses."""

import pkgutil
import subprocess
import sys
from importlib import import_module

from imagegen import targets
from imagegen.targets.target import MODULES
from tests.conftest import EXAMPLES


def test_the_table_has_every_target():
    names = {module.name for module in pkgutil.iter_modules(targets.__path__)} - {"target"}
    defined = {
        name: {target.name for target in import_module(f"imagegen.targets.{name}").TARGETS}
        for name in names
    }
    assert defined == {name: set(listed) for name, listed in MODULES.items()}


def test_a_build_imports_only_its_target(tmp_path):
    script = (
        "import atexit, sys; from imagegen.cli.entry import main; "
        "atexit.register(lambda: print(*sys.modules)); main()"
    )
    command = (sys.executable, "-c", script, "build", EXAMPLES / "smallest.yaml")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    imported = {word for word in done.stdout.split() if word.startswith("imagegen.targets.")}
    assert imported == {"imagegen.targets.target", "imagegen.targets.nocloud"}
