"""Only imagegen's own user-data is kept from a second run."""

import gzip
import pickle
from email.mime.text import MIMEText

import pytest

from imagegen.documents import guest
from imagegen.on_member.firstboot.old_seed import has_old_seed
from tests.documents.rendered import documents


@pytest.mark.parametrize(
    "encode",
    [
        str,
        lambda text: gzip.compress(text.encode()),
        lambda text: str(MIMEText(text, "a", "utf-8")),
    ],
    ids=["text", "gzip", "mime"],
)
def test_an_old_seed_is_recognised_in_each_encoding(encode):
    old = f"#cloud-config\nwrite_files: [{{path: {guest.ETCD_DROPIN}}}]\n"
    texts = (old, documents("icc-etcd-plain").user_data, "#cloud-config\npackages: [jq]\n")
    previous = {"write_files": [{"path": guest.ETCD_DROPIN, "permissions": 0o644}]}
    caches = (pickle.dumps({"userdata_raw": encode(text), "sys_cfg": previous}) for text in texts)
    assert list(map(has_old_seed, caches)) == [True, False, False]
