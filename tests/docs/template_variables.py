"""List the variables of each template in the templates' README."""

from pathlib import Path

from jinja2 import meta, nodes

from imagegen.documents.templates import NAMES, _create_environment, read_shipped

_HEADER = "| template | variables |\n|---|---|\n"


def list_variables(name: str) -> list[str]:
    """Return the names that a template reads, and does not define itself."""
    tree = _create_environment(()).parse(read_shipped(name))
    own = {node.name for node in tree.find_all(nodes.Name) if node.ctx == "store"}
    own |= {node.name for node in tree.find_all(nodes.Macro)}
    return sorted(meta.find_undeclared_variables(tree) - own)


def insert_variables(page: Path) -> str:
    """Return the page with the current table at its end."""
    cells = {name: ", ".join(f"`{word}`" for word in list_variables(name)) for name in NAMES}
    rows = (f"| `{name}` | {cell} |\n" for name, cell in cells.items() if cell)
    return page.read_text().partition(_HEADER)[0] + _HEADER + "".join(rows)
