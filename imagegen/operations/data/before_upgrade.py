"""Save a snapshot before an upgrade over SSH, because etcd cannot always go back."""

from pathlib import Path

from imagegen.base.files import make_private_directory, warn_of_exposed_file
from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.operations.data.snapshot import choose_source, download_snapshot
from imagegen.rollout.runner import Rollout


def save_before_upgrade(rollout: Rollout, directory: Path, *, is_continued: bool) -> None:
    """Save the data in this directory. A failure does not stop an upgrade that has begun."""
    try:
        file = _save_snapshot(rollout, directory)
    except ImagegenError as error:
        cause = error.problems[0]
        message = f"cannot save a snapshot before the upgrade: {cause.what}"
        if is_continued:
            rollout.observer.say(f"warning: {message}")
            return
        raise ImagegenError(
            message,
            where=cause.where,
            hint="The members have not changed. Fix that, or choose another place for the snapshot"
            " with --directory DIR",
            kind="no-snapshot",
        ) from None
    rollout.observer.say(f"saved a snapshot in {file}; delete it once the new version works")
    for warning in warn_of_exposed_file(file):
        rollout.observer.say(str(warning))


def _save_snapshot(rollout: Rollout, directory: Path) -> Path:
    session, say = rollout.session, rollout.observer.say
    source = choose_source(session.spec, session.options.pki, who=rollout.who)
    file = directory / f"before-{source.status.version}-{source.status.revision}.db"
    if not exists(file):
        with explain_os_errors(directory):
            make_private_directory(directory)
        caller = rollout.who(session.store.path)
        download_snapshot(caller, source.url, file, size=source.status.db_size, say=say)
    return file
