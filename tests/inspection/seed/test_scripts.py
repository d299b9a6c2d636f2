"""Scripts and commands that cloud-init recognizes, but cannot run."""

import gzip
import subprocess
from pathlib import Path

import pytest

from imagegen.inspection.seed.scripts import explain_first_line
from tests.inspection.seed.seeds import assert_error, assert_warning, cloud_config, inspect


def create_mime(*scripts: str, kind: str = "x-shellscript") -> bytes:
    parts = "".join(f"--b\nContent-Type: text/{kind}\n\n{script}\n" for script in scripts)
    return (
        f"MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=b\n\n{parts}--b--\n".encode()
    )


@pytest.mark.parametrize(
    ("user_data", "outcome"),
    [
        (b"\n  #!/bin/bash\n  touch /root/done\n", "dropped"),
        (gzip.compress(b"\t#!/bin/sh\n"), "dropped"),
        (b"#!bash\n", "dropped"),
        (b"#cloud-boothook\necho a\n", "dropped"),
        (b'#cloud-config-archive\n- " #!/bin/sh"\n', "dropped"),
        (create_mime("echo a", kind="x-shellscript-per-boot"), "dropped"),
        (create_mime("#!/bin/sh", "\ufeff#!/bin/sh"), "used in part"),
    ],
    ids=range(7),
)
def test_a_script_that_cannot_start_is_an_error(user_data: bytes, outcome: str) -> None:
    report = inspect(user_data)
    assert_error(report, "cannot run this script")
    assert [file.outcome for file in report.files if file.name == "user-data"] == [outcome]


@pytest.mark.parametrize("user_data", [b"#! /bin/sh\n", b"#cloud-boothook\n\n  #!/bin/sh\n"])
def test_other_scripts_are_accepted(user_data: bytes) -> None:
    assert not inspect(user_data).problems


@pytest.mark.parametrize(
    "start",
    [
        "#!/bin/sh",
        "#! /bin/sh -e",
        "\n#!/bin/sh",
        " #!/bin/sh",
        "\ufeff#!/bin/sh",
        "#!sh",
        "#!",
        "",
    ],
)
def test_the_kernel_agrees(start: str, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text(f"{start}\ntrue\n")
    script.chmod(0o700)
    try:
        has_run = subprocess.run([script], cwd=tmp_path, check=False).returncode == 0
    except OSError:
        has_run = False
    assert has_run == (explain_first_line(script.read_text()) is None)


def test_commands_and_groups_are_checked_as_in_a_spec() -> None:
    assert_warning(inspect(cloud_config(runcmd=["ls", "echo it's"])), r"runcmd\[1\]: sh cannot")
    assert_warning(inspect(cloud_config(groups=["a"], users=["a"])), "useradd")
