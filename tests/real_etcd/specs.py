"""Specs for clusters with real etcd."""

from pathlib import Path

import yaml

from imagegen.session.pinned_files import format_install_section, pin_file
from tests.conftest import EXAMPLES
from tests.harness.versions import spec_for

URL = "http://192.0.2.1:8080/etcd-v{version}-linux-{architecture}.tar.gz"


def spec_with(archive: Path) -> str:
    """Return a spec with this release, from the operator's web server."""
    install = yaml.safe_load(format_install_section([pin_file(archive)], bundle=False))
    install["install"]["release"]["url"] = URL
    return (EXAMPLES / "smallest.yaml").read_text() + yaml.safe_dump(install)


def spec_of_debian(release: int) -> str:
    """Return a spec with the distribution's package."""
    return (EXAMPLES / "smallest.yaml").read_text() + f"distribution: debian-{release}\n"


CLIENTS = "\nclients: [{name: backup}, {name: reader}]\n"


LAYOUTS = {"separate": "", "lab": "\npki: {layout: lab}\n"}


def spec_of(names: str) -> str:
    members = [{"name": n, "address": f"192.0.2.{ord(n) - 86}"} for n in names]
    return yaml.safe_dump({"cluster": "life", "members": members})


def write_spec(folder: Path, names: str, etcd: str) -> None:
    (folder / "cluster.yaml").write_text(spec_for(etcd, spec_of(names)))
