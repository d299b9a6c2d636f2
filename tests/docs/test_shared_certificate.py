"""Build "One certificate for all members" in docs/authorities.md."""

import yaml

from tests.docs.pages import list_blocks, read_section
from tests.helpers.command import Run
from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa


def test_five_members_get_the_three_files(tmp_path):
    [(_, spec)] = list_blocks(read_section("authorities", "One certificate for all members"))
    members = yaml.safe_load(spec)["members"]
    addresses = ["127.0.0.1", *(member["address"] for member in members)]
    BroughtCa(tmp_path).issue("kubernetes", usages=[SERVER, CLIENT], addresses=addresses)
    (tmp_path / "ca-key.pem").unlink()
    (tmp_path / "cluster.yaml").write_text(spec)
    build = Run("build", "cluster.yaml", cwd=tmp_path)
    assert build.status == 0, build.err
    documents = list(tmp_path.glob("out/kubernetes/members/*/user-data"))
    assert len(documents) == 5
    for path in documents:
        files = {f["path"]: f["content"] for f in yaml.safe_load(path.read_text())["write_files"]}
        for name in ("ca.pem", "kubernetes.pem"):
            assert files[f"/etc/etcd/{name}"] == (tmp_path / name).read_text()
        assert "PRIVATE KEY" in files["/etc/etcd/kubernetes-key.pem"]
    check = Run("check", "out", cwd=tmp_path)
    assert check.status == 0
    assert "same private key" not in check.out + check.err
