"""A certificate request with wrong inputs gets an error that names them."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.pki.request import create_request
from tests.conftest import make_cluster
from tests.helpers.command import spec_of


def test_each_mistake_is_named(tmp_path):
    def locate_mistake(**options):
        with pytest.raises(ImagegenError) as caught:
            create_request(spec, tmp_path, **options)
        return caught.value.problems[0].where

    imports = "pki: {layout: lab, imports: {ca: {certificate: ca.pem}}}"
    spec, key = make_cluster(spec_of("c") + imports).spec, tmp_path / "public.pem"
    key.write_text("-----BEGIN PUBLIC KEY-----")
    assert locate_mistake() == "pki.imports.ca"
    assert locate_mistake(for_peers=True) == "--peer"
    assert locate_mistake(key_file=key) == f"--key ({key})"
    (tmp_path / "ca.pem").write_text("not PEM")
    assert locate_mistake() == "pki.imports.ca.certificate (ca.pem)"
