"""Scripts for the operator's machine use only what macOS has: bash 3.2 and BSD's programs.

These tests read the scripts. They do not run them on macOS.
"""

import re

import pytest

from tests.conftest import EXAMPLES, ROOT
from tests.targets.packaging import documents, package

#: The script of target proxmox runs on the Proxmox VE node.
TARGETS = ("ec2", "incus", "libvirt", "openstack", "qemu", "vsphere")
NOT_ON_MACOS = (
    r"\b(truncate|realpath|nproc|timeout|sha256sum|md5sum|flock|tac|shuf|stat|getent|numfmt) ",
    r"(?<![\w-])(cp|mv|rm|mkdir|mktemp|head|tail|cut|sort|wc|tr|dd|ln|chmod|base64) [^|;\n]*--\w",
    r"\b(readlink -[fem]|sed -[ir]|grep -P|date -d|base64 -w|install -[Dt]|xargs -r|cp -T)",
    r"/proc/|status=none",
    # These need bash 4 or later.
    r"\b(mapfile|readarray|coproc|globstar|wait -n|(declare|local) -[Agn])\b",
    r"\$\{\w+(,|\^|@[A-Z])|\[-\d+\]\}|\|&|&>>|;;?&|\[\[ -v ",
)


def find_unportable(script: str) -> list[str]:
    code = re.sub(r"(?m)^\s*#.*", "", script)
    matches = [match[0] for pattern in NOT_ON_MACOS for match in re.finditer(pattern, code)]
    # With `set -u`, bash before 4.4 stops at the expansion of an empty array.
    for name in set(re.findall(r"\$\{(\w+)\[[@*]\]\}", code)):
        is_filled = re.search(rf"(?m)^{name}\+?=\(\s*[^$)\s]", code)
        is_guarded = f"${{{name}[0]+" in code or f"${{#{name}[@]}} -gt 0" in code
        if not is_filled and not is_guarded:
            matches.append(f"array {name}")
    return matches


def list_scripts(target: str, secrets: str) -> list[str]:
    files = package(target, documents("smallest", secrets)).files.values()
    return [data.decode() for data in files if data.startswith(b"#!")]


@pytest.mark.parametrize("secrets", ["embed", "split"])
@pytest.mark.parametrize("target", TARGETS)
def test_scripts_of_targets_are_portable(target, secrets):
    scripts = list_scripts(target, secrets)
    assert scripts
    assert [find_unportable(script) for script in scripts] == [[]] * len(scripts)


def test_scripts_of_examples_are_portable():
    scripts = [path.read_text() for path in EXAMPLES.rglob("*.sh")]
    assert scripts
    assert not [match for script in scripts for match in find_unportable(script)]


def test_all_targets_with_scripts_are_checked():
    folders = (ROOT / "imagegen/targets/scripts").iterdir()
    assert {folder.name for folder in folders} == {*TARGETS, "proxmox"}


@pytest.mark.parametrize(
    "line",
    [
        'truncate --size 512 "$block"',
        'size=$(stat -L -c %s -- "$1")',
        'image=$(realpath -e -- "$IMAGE")',
        'a=(${A:+-ds "$A"})\ngovc "${a[@]}"',
        'a=()\nif x; then\n  a=(b)\nfi\nqm "${a[@]}"',
        "local -A config",
        'echo "${name,,}"',
        'head --bytes 3 "$image"',
    ],
)
def test_unportable_forms_are_found(line):
    assert find_unportable(line)
