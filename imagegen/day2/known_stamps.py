"""Give commands without a session the same history of stamps that all other commands use."""

from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.inputs.backup_secrets import read_backup_secrets
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options
from imagegen.live.expected import ExpectedCluster
from imagegen.output.session import Session
from imagegen.store.stamps import StampHistory


def read_known_stamps(expected: ExpectedCluster, now: datetime) -> StampHistory:
    """Return :attr:`Session.known_stamps`, or the saved stamps if a file for that is unreadable."""
    spec = expected.cluster.spec
    loaded = LoadedSpec(path=Path(spec.source), spec=spec, imported=None, problems=())
    with suppress(ImagegenError):
        if spec.backup:
            secrets = read_backup_secrets(spec, loaded.path.parent).contents
            loaded = replace(loaded, backup_secrets=secrets)
        return Session(loaded, Options(now=now, pki=expected.store_path.parent)).known_stamps
    return expected.stamps
