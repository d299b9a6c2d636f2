"""`build` accepts only the imported CAs and certificates that real etcd accepts."""

import subprocess

import pytest
import yaml

from tests.conftest import require_program
from tests.helpers.command import Run
from tests.helpers.releases import install_section, upstream
from tests.targets.isolation import run_isolated

P256 = "-algorithm ec -pkeyopt ec_paramgen_curve:P-256"
RSA = "-algorithm rsa -pkeyopt rsa_keygen_bits:"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"
#: The options of `openssl genpkey`, and those of `openssl req`.
CASES = {
    **{
        curve: (P256.replace("P-256", curve), "")
        for curve in ("P-224", "P-256", "P-384", "P-521", "secp256k1", "brainpoolP256r1")
    },
    "explicit": (f"{P256} -pkeyopt ec_param_enc:explicit", ""),
    "compressed": (f"{P256} | openssl ec -conv_form compressed", ""),
    "ed25519": ("-algorithm ed25519", ""),
    "ed448": ("-algorithm ed448", ""),
    **{f"rsa-{bits}": (f"{RSA}{bits}", "") for bits in (512, 1024, 2048)},
    "large exponent": (f"{RSA}2048 -pkeyopt rsa_keygen_pubexp:4294967297", ""),
    "pss key": ("-algorithm rsa-pss", ""),
    "pss": (f"{RSA}2048", f"{PSS}digest"),
    "pss with long salt": (f"{RSA}2048", f"{PSS}max"),
    "pss with two digests": (f"{RSA}2048", f"{PSS}digest -sigopt rsa_mgf1_md:sha384"),
    "sha-1": (P256, "-sha1"),
    "sha-224": (P256, "-sha224"),
    "serial 0": (P256, "-set_serial 0"),
    "negative serial": (P256, "-set_serial -5"),
    "long serial": (P256, f"-set_serial 0x{'7f' * 24}"),
    "unknown extension": (P256, "-addext 1.2.3.4=DER:0500"),
    "critical extension": (P256, "-addext 1.2.3.4=critical,DER:0500"),
    "critical key ID": (P256, "-addext subjectKeyIdentifier=critical,hash"),
    "repeated policy": (P256, "-addext certificatePolicies=1.2.3,1.2.3"),
}
#: What imagegen rejects although this etcd works with it.
STRICTER = {("leaf", "rsa-1024")}
CREATE = """
    umask 077
    openssl genpkey {ca[0]} >ca.key
    openssl genpkey {leaf[0]} >leaf.key
    request="openssl req -x509 -config /dev/null -days 900"
    $request -key ca.key -subj /CN=ca -addext basicConstraints=critical,CA:TRUE {ca[1]} >ca.pem
    $request -key leaf.key -subj /CN=a -CA ca.pem -CAkey ca.key {leaf[1]} \
        -addext subjectAltName=IP:192.0.2.1,IP:127.0.0.1 >leaf.pem
"""
SPEC = """\
cluster: c
members: [{name: a, address: 192.0.2.1}]
pki:
  layout: shared
  allow_shared_key: true
  imports: {ca_certificate: ca.pem, shared: {certificate: leaf.pem, key: leaf.key}}
"""
TRY_ETCD = """
    ip link set lo up
    url=https://127.0.0.1:2379
    etcd-3.7 --listen-client-urls $url --advertise-client-urls $url --client-cert-auth \
        --cert-file leaf.pem --key-file leaf.key --trusted-ca-file ca.pem --unsafe-no-fsync 2>log &
    trap "kill -KILL $!" EXIT
    until grep -q 'serving client traffic securely' log; do kill -0 $!; sleep 0.1; done
    etcdctl-3.7 --endpoints $url --cacert ca.pem --cert leaf.pem --key leaf.key get a
"""


def build(folder, role, case) -> Run:
    options = {"ca": (P256, ""), "leaf": (P256, ""), role: CASES[case]}
    if PSS in options["leaf"][1]:
        options["ca"] = CASES["rsa-2048"]
    subprocess.run(["sh", "-ec", CREATE.format(**options)], cwd=folder, check=True)
    (folder / "cluster.yaml").write_text(SPEC + install_section(upstream("3.7")))
    return Run("build", "--dry-run", cwd=folder)


@pytest.mark.parametrize(
    ("role", "case", "hint"),
    [
        ("ca", "explicit", "named_curve"),
        ("leaf", "pss with long salt", "rsa_pss_saltlen"),
        ("ca", "rsa-512", "2048"),
        ("ca", "repeated policy", "certificatePolicies"),
        ("leaf", "large exponent", "65537"),
    ],
)
def test_a_refusal_names_the_option_of_openssl(tmp_path, role, case, hint):
    require_program("openssl")
    done = build(tmp_path, role, case)
    assert (done.status, hint in done.err) == (1, True), done.err


@pytest.mark.programs
@pytest.mark.full
@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("role", ["ca", "leaf"])
def test_build_and_etcd_agree(tmp_path, role, case):
    for program in ("openssl", "etcd-3.7"):
        require_program(program)
    done = build(tmp_path, role, case)
    works = run_isolated(tmp_path, "bash", "-ec", TRY_ETCD).returncode == 0
    assert (done.status == 0) == (works and (role, case) not in STRICTER), done.err


@pytest.mark.programs
@pytest.mark.full
@pytest.mark.parametrize("allowed", ["127.0.0.1", "a", "other.example.org,192.0.2.1"])
def test_build_and_etcd_agree_on_an_allowed_hostname(tmp_path, allowed):
    """The certificate has two addresses, and "a" only as its common name."""
    for program in ("openssl", "etcd-3.7"):
        require_program(program)
    assert build(tmp_path, "leaf", "P-256").status == 0
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    spec["etcd"] = {"settings": {"ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": allowed}}
    spec["pki"]["imports"]["client"] = spec["pki"]["imports"]["shared"]
    (tmp_path / "cluster.yaml").write_text(yaml.safe_dump(spec))
    done = Run("build", "--dry-run", cwd=tmp_path)
    assert done.status == 0, done.err
    script = f"export ETCD_CLIENT_CERT_ALLOWED_HOSTNAME={allowed}{TRY_ETCD}"
    works = run_isolated(tmp_path, "bash", "-ec", script).returncode == 0
    assert works == (allowed != "a") == ("ALLOWED_HOSTNAME" not in done.err)
