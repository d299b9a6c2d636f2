"""Names and load balancers in the files for clients."""

from urllib.parse import urlsplit

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.documents.env_file import parse_env
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from imagegen.pki.pem import get_sans, parse_certificates
from imagegen.session.client_files import render_client_files
from imagegen.specification.software import Software
from tests.conftest import NOW, make_cluster

SPEC = """
cluster: c
members:
  - {name: a, address: 10.0.0.1, dns_names: [all.test, one.test]}
  - {name: b, address: 10.0.0.2, dns_names: [all.test, two.test]}
client_endpoints: """


@pytest.mark.parametrize(
    ("setting", "hosts"),
    [
        ("names", ["one.test:2379", "two.test:2379"]),
        ("[names]\ndomain: e.test", ["a.e.test:2379", "b.e.test:2379"]),
        ("[all.test]", ["all.test:2379"]),
        ("[lb.test:443, '[fd00::1]']", ["lb.test:443", "[fd00::1]:2379"]),
    ],
)
def test_all_clients_get_endpoints_that_the_certificates_have(setting, hosts):
    cluster = make_cluster(SPEC + setting)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    artifacts = render_client_files(cluster, pki, Templates(), tuple(Software))
    files = {artifact.path.name: artifact.data.decode() for artifact in artifacts}
    urls = [f"https://{host}" for host in hosts]
    assert parse_env(files["etcdctl.env"])["ETCDCTL_ENDPOINTS"] == ",".join(urls)
    assert yaml.safe_load(files["kubeadm.yaml"])["etcd"]["external"]["endpoints"] == urls
    patroni = yaml.safe_load(files["patroni.yaml"])["etcd3"]
    assert (patroni["hosts"], patroni["use_proxies"]) == (hosts, True)
    for name, url in (("a", urls[0]), ("b", urls[-1])):
        [certificate] = parse_certificates(pki.members[name].server.certificate_pem)
        assert urlsplit(url).hostname in map(str, get_sans(certificate))
    assert cluster.members[0].peer_url == "https://10.0.0.1:2380"


@pytest.mark.parametrize("setting", ["names", "[a.test:70000]", "['*.test']", "['[::::]']"])
def test_an_endpoint_that_cannot_work_is_refused(setting):
    with pytest.raises(ImagegenError, match="client_endpoints"):
        make_cluster(SPEC.replace(", two.test", "") + setting)
