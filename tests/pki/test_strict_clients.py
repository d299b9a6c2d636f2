"""An imported CA that OpenSSL's strict checks reject gets a warning, and a way to reissue it."""

import re
import subprocess

import pytest

from tests.conftest import require_program
from tests.helpers.command import Run, append, spec_of

pytestmark = pytest.mark.programs

IMPORT = "pki: {imports: {ca: {certificate: ca.pem, key: ca-key.pem}}}\n"
CONSTRAINTS, USAGE = "basicConstraints=critical,CA:TRUE", "keyUsage=keyCertSign,cRLSign"
CREATE = """umask 077
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site \\
  -keyout ca-key.pem |
  openssl x509 -req -signkey ca-key.pem -days 3650 -extfile extensions -out ca.pem
"""


def sh(script, folder) -> subprocess.CompletedProcess[str]:
    return subprocess.run(("sh", "-ec", script), cwd=folder, capture_output=True, text=True)


def is_accepted(folder) -> bool:
    files = "-CAfile out/c/client/ca.pem pki/c/members/c-1/server.pem"
    return sh(f"openssl verify -x509_strict {files}", folder).returncode == 0


@pytest.mark.parametrize(
    ("extensions", "is_strict"),
    [
        ([CONSTRAINTS, USAGE], True),
        ([CONSTRAINTS], False),
        (["basicConstraints=CA:TRUE,pathlen:0", USAGE], False),
        ([CONSTRAINTS, USAGE, "subjectKeyIdentifier=none", "authorityKeyIdentifier=none"], False),
    ],
)
def test_the_warning_agrees_with_openssl_and_its_command_ends_it(tmp_path, extensions, is_strict):
    require_program("openssl")
    (tmp_path / "extensions").write_text("\n".join(extensions))
    assert sh(CREATE, tmp_path).returncode == 0
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    append(tmp_path / "c.yaml", IMPORT)
    commands = re.findall(r"same key, run: (.*)", Run("build", "c.yaml", cwd=tmp_path).err)
    assert (is_accepted(tmp_path), not commands) == (is_strict, is_strict)

    for command in commands:
        done = sh(f"{command}; mv new-ca.pem ca.pem", tmp_path)
        assert done.returncode == 0, done.stderr
        build = Run("build", "c.yaml", "--refresh", cwd=tmp_path)
        assert (build.status, "strict clients" in build.err) == (0, False), build.err
        assert is_accepted(tmp_path)
