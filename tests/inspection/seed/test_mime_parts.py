"""imagegen.inspection.seed.mime_parts: user-data is split as cloud-init splits it."""

from email.mime.application import MIMEApplication
from email.mime.multipart import MIMEMultipart

import pytest

from imagegen.inspection.seed.mime_parts import CloudInitStageError, split_parts
from tests.inspection.seed.seeds import CLEAN


def test_a_part_that_only_claims_to_be_compressed_is_found_in_each_seed():
    document = MIMEMultipart(_subparts=[MIMEApplication(CLEAN, "gzip")]).as_bytes()
    for _ in range(2):  # the second result of the decompression comes from a cache
        with pytest.raises(CloudInitStageError, match="declared as compressed"):
            split_parts(document)
