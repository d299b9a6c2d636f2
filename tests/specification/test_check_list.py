"""The list of checks is complete."""

import pkgutil
from importlib import import_module

from imagegen.specification import checks
from imagegen.specification.read import CHECKS


def test_each_check_is_in_the_list_once():
    modules = [
        import_module(module.name)
        for module in pkgutil.iter_modules(checks.__path__, f"{checks.__name__}.")
    ]
    defined = {
        function
        for module in modules
        for name, function in vars(module).items()
        if name.startswith("check_") and function.__module__ == module.__name__
    }
    assert set(CHECKS) == defined
    assert len(CHECKS) == len(defined)
