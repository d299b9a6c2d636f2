"""Load the first-boot program."""

from types import ModuleType

from imagegen.documents.program import join_program


def load_program() -> ModuleType:
    """Load the first-boot program, as members get it, as a module."""
    module = ModuleType("firstboot")
    exec(join_program("firstboot"), module.__dict__)
    return module
