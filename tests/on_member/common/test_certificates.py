"""Test imagegen.on_member.common.certificates: a key and its certificate change together."""

import os
from itertools import count
from pathlib import Path

import pytest

from imagegen.on_member.common.certificates import install_certificate


def pem(kind: str, text: str) -> bytes:
    return f"-----BEGIN {kind}-----\n{text}\n-----END {kind}-----\n".encode()


class PowerCutError(Exception):
    pass


@pytest.mark.parametrize("repeated_with_key", [True, False])
def test_both_paths_have_a_matching_pair_at_every_moment(tmp_path, monkeypatch, repeated_with_key):
    """Stop before each rename. A later run finishes the work, even if it has only a certificate."""
    new, new_key, rename = pem("CERTIFICATE", "new"), pem("PRIVATE KEY", "new"), os.rename
    for cut in count():
        path, key = Path(tmp_path, f"{cut}.pem"), Path(tmp_path, f"{cut}-key.pem")
        path.write_bytes(pem("CERTIFICATE", "old"))
        key.write_bytes(pem("PRIVATE KEY", "old"))
        key.chmod(0o400)
        renames = count()

        def rename_until_cut(*names, cut=cut, renames=renames, **folders):
            if next(renames) == cut:
                raise PowerCutError
            rename(*names, **folders)

        with monkeypatch.context() as patch:
            patch.setattr(os, "rename", rename_until_cut)
            try:
                install_certificate(path, new, key, new_key)
                break
            except PowerCutError:
                pass
        version = "new" if new_key in key.read_bytes() else "old"
        assert pem("CERTIFICATE", version) in path.read_bytes()
        for file in (path, key):
            assert b"PRIVATE" not in file.read_bytes() or file.stat().st_mode & 0o777 == 0o400

        version = "new" if repeated_with_key else version
        install_certificate(path, pem("CERTIFICATE", version), key, new_key * repeated_with_key)
        assert (path.read_bytes(), key.read_bytes()) == (
            pem("CERTIFICATE", version),
            pem("PRIVATE KEY", version),
        )
        assert (path.stat().st_mode & 0o777, key.lstat().st_mode & 0o777) == (0o644, 0o400)
    assert cut == 5
