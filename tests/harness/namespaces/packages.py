"""Offer Debian packages to members that have their own apt."""

import hashlib
import re
import shutil
import subprocess
from pathlib import Path

from tests.conftest import require_program


def package(etcd: str, name: str = "etcd-server") -> Path:
    """Return Debian's package with this etcd version, which .ci/tools has saved."""
    folder = Path(require_program(f"etcd-{etcd}")).resolve().parents[2] / "packages"
    [path] = folder.glob(f"{name}_*.deb")
    return path


def repacked(original: Path, folder: Path, version: str, program: str | None = None) -> Path:
    """Create the same package with another version, and optionally with another etcd."""
    tree, new = folder / "tree", folder / f"etcd-server_{version}.deb"
    subprocess.run(("dpkg-deb", "--raw-extract", original, tree), check=True)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub("(?m)^Version: .*", f"Version: {version}", control.read_text()))
    if program:
        (tree / "usr/bin/etcd").write_text(program)
    subprocess.run(("dpkg-deb", "--build", "-Znone", tree, new), check=True, capture_output=True)
    shutil.rmtree(tree)
    return new


def offer(served: Path, *packages: Path) -> None:
    """Replace the content of the package source for `Packaged` members."""
    folder = served / "apt"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    entries = []
    for path in packages:
        shutil.copy(path, folder)
        fields = subprocess.run(("dpkg-deb", "--field", path), check=True, capture_output=True)
        digest = hashlib.sha256(path.read_bytes()).hexdigest()
        entries.append(
            f"{fields.stdout.decode()}Filename: {path.name}\nSize: {path.stat().st_size}\n"
            f"SHA256: {digest}\n"
        )
    (folder / "Packages").write_text("\n".join(entries))
