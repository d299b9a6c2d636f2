"""Leave files as desktops, editors and file servers do."""

from collections.abc import Iterable
from pathlib import Path

#: Names of stray files. The braces stand for the name of a neighbour.
EMACS_LOCK = ".#{}"
METADATA = (
    *(".DS_Store", "._{}", "Icon\r", "Thumbs.db", "Desktop.ini", ".directory", EMACS_LOCK),
    *("{}:Zone.Identifier", "{}\uf03aZone.Identifier", "{}:com.dropbox.attrs"),
)
COPIES = (
    *("{}~", ".{}.swp", ".{}.swo", ".{}.un~", "#{}#", "{}.~1~", "{}.save", "{}.save.1", "{}.bak"),
    *(".{}.kate-swp", ".nfs000000000012d68700000001", ".fuse_hidden0000000200000001"),
)


def leave_strays(top: Path, forms: Iterable[str]) -> set[Path]:
    """Leave stray files beside everything below a directory, and return their paths."""
    neighbours = list(top.rglob("*"))
    strays = {path.with_name(form.format(path.name)): form for form in forms for path in neighbours}
    for path, form in strays.items():
        if form == EMACS_LOCK:
            path.symlink_to("user@host.1234")
        else:
            path.write_bytes(b"\0\5\26\7\xff")
            path.chmod(0o644)
    return set(strays)
