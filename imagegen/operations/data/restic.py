"""Run the restic on this machine with the spec's repository, and report why it fails."""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Timer
from typing import IO

from imagegen.base.files import write_new_file
from imagegen.base.problems import ImagegenError, raise_errors
from imagegen.documents.backup_files import GET_FILE_BACK, compose_sftp_command
from imagegen.documents.env_file import parse_env
from imagegen.on_member.common.restic_messages import hide_secrets
from imagegen.session.backup_secrets import UNREADABLE
from imagegen.session.load import LoadedSpec
from imagegen.specification.model import BackupSpec

#: Variables that would replace the spec's repository or password, or conflict with them.
_OTHER_SETTINGS = ("RESTIC_REPOSITORY_FILE", "RESTIC_PASSWORD_FILE", "RESTIC_PASSWORD_COMMAND")
#: The variables of `environment_file` that restic gets on the operator's machine. Others could run
#: a program, such as RESTIC_PASSWORD_COMMAND, LD_PRELOAD, or AWS_CONFIG_FILE.
_CREDENTIALS = re.compile(
    r"RESTIC_(REPOSITORY|PASSWORD|KEY_HINT|CACERT|TLS_CLIENT_CERT|REST_\w+|AWS_ASSUME_ROLE_\w+)"
    r"|AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|(DEFAULT_)?REGION)"
    r"|AZURE_(ACCOUNT_\w+|CLIENT_\w+|TENANT_ID|ENDPOINT_SUFFIX)"
    r"|GOOGLE_(PROJECT_ID|ACCESS_TOKEN|APPLICATION_CREDENTIALS)"
    r"|(B2|OS|ST)_\w+|(?i:(https?|no)_proxy)"
)
_RCLONE_WITH_OPTIONS = re.compile("rclone:(:|[^:]*,)")


@contextmanager
def run_restic(
    loaded: LoadedSpec,
    environment: Mapping[str, str],
    *arguments: str,
    timeout: float | None = None,
    complain: Callable[[str], object] | None = None,
    hint: str = "",
) -> Iterator[IO[bytes]]:
    """Run restic, and yield its output.

    ``complain`` gets restic's warnings as they come. ``hint`` is for the error if restic fails.
    """
    section = loaded.spec.backup
    if section is None:
        raise ImagegenError("the spec has no `backup` section", where=str(loaded.path))
    raise_errors(
        problem if problem.kind == UNREADABLE else replace(problem, hint=GET_FILE_BACK)
        for problem in loaded.missing_secrets
    )
    program = shutil.which("restic", path=environment.get("PATH"))
    if program is None:
        raise ImagegenError("restic is not installed", hint="install the package restic")
    settings = _compose_environment(loaded, section, environment)
    with (
        _provide_files(loaded, section) as options,
        subprocess.Popen(  # noqa: S603 - with values from the spec
            [program, "--no-lock", *arguments, *options],
            env=settings,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=bool(timeout),
        ) as process,
        ThreadPoolExecutor(1) as reader,
        _limit_time(process, timeout),
    ):
        assert process.stdout  # tells mypy that this is a pipe
        assert process.stderr
        reading = reader.submit(_read_messages, process.stderr, settings, complain)
        failure = None
        try:
            yield process.stdout
        except (ImagegenError, ValueError) as error:  # caused by incomplete output
            failure = error
        process.stdout.close()
        lines = reading.result()
        if process.wait() > 0:
            message = "restic failed: " + "\n".join(lines)
            raise ImagegenError(message, where=section.repository, hint=hint) from None
        if timeout and process.returncode == -signal.SIGKILL:
            message = f"restic did not respond within {timeout:.0f} s"
            if lines:
                message += f": {lines[-1]}"
            raise ImagegenError(message, where=section.repository) from None
        if failure:
            raise failure


@contextmanager
def _provide_files(loaded: LoadedSpec, section: BackupSpec) -> Iterator[list[str]]:
    """Yield the options that give restic the same SSH key and CA as the members have."""
    with TemporaryDirectory(prefix="imagegen-restic-") as folder:

        def provide(setting: str) -> str:
            write_new_file(Path(folder, setting), loaded.backup_secrets[setting].encode())
            return str(Path(folder, setting))

        options: list[str] = []
        if section.ssh_key_file:
            sftp = compose_sftp_command(section, provide("ssh_key_file"))
            options += ("-o", f"sftp.command={sftp}")
        if section.ca_file:
            options += ("--cacert", provide("ca_file"))
        yield options


def _compose_environment(
    loaded: LoadedSpec, section: BackupSpec, environment: Mapping[str, str]
) -> dict[str, str]:
    """Return restic's variables. They have the secrets, because other users can see arguments."""
    settings = {
        **environment,
        "RESTIC_REPOSITORY": section.repository,
        "RESTIC_PASSWORD": loaded.backup_secrets["password_file"].strip(),
        **dict.fromkeys(_OTHER_SETTINGS, ""),
        **_select_credentials(loaded.backup_secrets.get("environment_file", "")),
    }
    if _RCLONE_WITH_OPTIONS.match(settings["RESTIC_REPOSITORY"]):
        message = (
            "contains rclone options, which are not allowed because they can run programs on this"
            " machine"
        )
        hint = (
            "define the remote with `rclone config`, and set the repository to rclone:REMOTE:PATH"
        )
        raise ImagegenError(message, where="backup.repository", hint=hint)
    return settings


def _select_credentials(environment_file: str) -> dict[str, str]:
    variables = parse_env(environment_file)
    return {name: value for name, value in variables.items() if _CREDENTIALS.fullmatch(name)}


def _read_messages(
    stderr: IO[bytes], settings: Mapping[str, str], complain: Callable[[str], object] | None
) -> list[str]:
    """Pass on the lines before restic's final error. Return the others, or else the last line."""
    shown, kept = list[str](), list[str]()
    for data in filter(bytes.strip, stderr):
        line = hide_secrets(_decode_message(data), settings)
        if complain and not kept and not data.startswith((b"Fatal", b"{")):
            complain(line)
            shown.append(line)
        else:
            kept.append(line)
    return kept or shown[-1:]


def _decode_message(data: bytes) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(data)["message"]).strip()  # restic 0.18 prints errors as JSON
    return data.decode(errors="replace").strip()


@contextmanager
def _limit_time(process: subprocess.Popen[bytes], seconds: float | None) -> Iterator[None]:
    """Kill a process after this time, or when the context ends early.

    With a limit, the process must have its own session, so that its ssh can be killed too.
    """

    def kill() -> None:
        if not seconds:
            process.kill()
            return
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    timer = Timer(seconds or 0, kill)
    if seconds:
        timer.start()
    try:
        yield
    finally:
        timer.cancel()
        if process.poll() is None:
            kill()
