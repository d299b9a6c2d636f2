"""`check` reports certificates that no build can sign."""

from tests.helpers.command import Run, append, spec_of
from tests.real_etcd.brought import BroughtCa


def test_new_clients_need_the_key_of_an_imported_ca(tmp_path):
    (tmp_path / "first.yaml").write_text(f"{spec_of('first')}pki: {{layout: lab}}\n")
    assert Run("build", "first.yaml", "--pki", "theirs", cwd=tmp_path).status == 0
    pairs = (
        f"first-{n}: {{server: {{certificate: {base}.pem, key: {base}-key.pem}}}}"
        for n in (1, 2, 3)
        for base in [f"theirs/first/members/first-{n}/member"]
    )
    imports = f"{{ca_certificate: theirs/first/ca.pem, members: {{{', '.join(pairs)}}}}}"
    spec = tmp_path / "c.yaml"
    spec.write_text(f"{spec_of('first')}pki: {{layout: lab, imports: {imports}}}\n")
    assert Run("check", "c.yaml", cwd=tmp_path).status == 0

    append(spec, "clients: [{name: app}]")
    check = Run("check", "c.yaml", cwd=tmp_path)
    assert (check.status, "a certificate for client app" in check.out + check.err) == (1, True)
    assert Run("build", "c.yaml", "--output", "new", cwd=tmp_path).status == 1


def test_members_need_the_key_of_the_peers_ca(tmp_path):
    BroughtCa(tmp_path)
    imports = "pki: {imports: {peer_ca_certificate: ca.pem}}\n"
    (tmp_path / "c.yaml").write_text(spec_of("c") + imports)
    check = Run("check", "c.yaml", cwd=tmp_path)
    assert (check.status, "a certificate for member c-1" in check.out + check.err) == (1, True)
