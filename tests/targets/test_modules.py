"""The list of modules is complete."""

import pkgutil

from imagegen import targets
from imagegen.targets.target import MODULES

COMMON = {"capabilities", "limits", "logins", "needs", "ports", "rendering", "target"}


def test_every_module_with_targets_is_listed():
    names = {module.name for module in pkgutil.iter_modules(targets.__path__)} - COMMON
    assert names == set(MODULES)
