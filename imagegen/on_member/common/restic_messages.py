"""Read restic's messages in the same way on the members and on the operator's machine."""

from __future__ import annotations

import re
from collections.abc import Mapping

#: How restic reports that it has reached the storage, and has not found a repository. The subject
#: matters: S3 also says "does not exist" of an access key, and a CA file can be missing too.
MISSING_REPOSITORY = re.compile(
    r"(repository|bucket|container|specified key|blob|file|>) does not exist"
    r"|/config: no such file|\b404 Not Found\b"
    # restic 0.14 passes on the words of Swift, Google Cloud Storage and Backblaze B2.
    r"|Object Not Found|object doesn't exist|b2_download_file_by_name: 404\b"
)
#: restic 0.17 and newer print this word with an error, and then try again for 15 minutes.
RETRYING = "retrying"
#: If a password in a URL has a slash, restic also quotes its beginning as an invalid port.
LOGIN_IN_URL = re.compile(r'(?<=//)[^"\n]*(?=@)|(?<=port ":)[^"]*')


def hide_secrets(message: str, environment: Mapping[str, str]) -> str:
    """Return a message without the logins in URLs, and without the values of secret variables."""
    for name, value in environment.items():
        # A very short value would also match ordinary words.
        if re.search("(PASSWORD|SECRET|KEY|TOKEN|SAS)$", name) and len(value) > 5:
            message = message.replace(value, "***")
    return LOGIN_IN_URL.sub("***", message)
