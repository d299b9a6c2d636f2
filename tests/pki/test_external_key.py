"""A signing program can ask for a PIN on the terminal, also if the output goes to a file."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.pki.external_key import locate_key, open_key
from imagegen.pki.pem import KEY_MAKERS


@pytest.mark.parametrize(("terminals", "is_shown"), [({2}, True), ({0, 1}, False)])
def test_its_messages_go_to_the_terminal_or_into_the_error(
    small_cluster, tmp_path, monkeypatch, capfd, terminals, is_shown
):
    signer = tmp_path / "signer"
    signer.write_text("#!/bin/sh\necho Enter the PIN >&2; exit 1\n")
    signer.chmod(0o700)
    source = locate_key(small_cluster.spec, tmp_path, "ca", str(signer))
    monkeypatch.setattr("os.isatty", lambda descriptor: descriptor in terminals)
    with pytest.raises(ImagegenError) as caught:
        open_key(source, KEY_MAKERS["ed25519"]().public_key(), None).sign(b"")
    assert ("Enter the PIN" in capfd.readouterr().err) is is_shown
    assert ("Enter the PIN" in str(caught.value)) is not is_shown
