"""The table of modules is complete."""

import pkgutil
from importlib import import_module

from imagegen import targets
from imagegen.targets.target import MODULES

COMMON = {"capabilities", "limits", "logins", "needs", "target"}


def test_the_table_has_every_target():
    names = {module.name for module in pkgutil.iter_modules(targets.__path__)} - COMMON
    defined = {
        name: {target.name for target in import_module(f"imagegen.targets.{name}").TARGETS}
        for name in names
    }
    assert defined == {name: set(listed) for name, listed in MODULES.items()}
