"""The report on a seed, as values, JSON and text, without any secret."""

from collections.abc import Iterator
from dataclasses import asdict
from datetime import datetime
from typing import Any

from imagegen.base.problems import Problem, Severity
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.inspection.seed.findings import SeedOutcome

#: The forms of a seed that is not an image.
FOLDER, DOCUMENT = "a folder", "one document"


@frozen
class SeedFileReport:
    """One file of the seed, without its content."""

    name: str
    size: int
    sha256: str
    kind: str
    #: None for a file that cloud-init does not read.
    outcome: SeedOutcome | None


@frozen
class CertificateReport:
    """A certificate that user-data writes to the member."""

    subject: str
    sans: tuple[str, ...]
    not_after: datetime


@frozen
class WrittenFile:
    """An entry of ``write_files``. Its size and keys are those of the decoded file."""

    path: str
    size: int
    mode: str
    owner: str
    deferred: bool
    #: Whether the content is encoded, and so not visible in the document.
    encoded: bool
    private_keys: int
    certificates: tuple[CertificateReport, ...]
    #: Whether cloud-init would write the file.
    outcome: SeedOutcome


@frozen
class UserDataSummary:
    """A summary of what user-data configures, after merging all cloud-config parts."""

    hostname: str
    packages: tuple[str, ...]
    users: tuple[str, ...]
    files: tuple[WrittenFile, ...]
    commands: int
    private_keys: int


@frozen
class SeedReport:
    """The result of ``inspect`` for one seed. It contains no secret."""

    source: str
    #: The file system of the image, or "a folder" or "one document".
    form: str
    #: The outcome of the whole seed, without regard to single documents.
    outcome: SeedOutcome
    label: str
    created: datetime | None
    rock_ridge: bool
    joliet: bool
    instance_id: str
    local_hostname: str
    files: tuple[SeedFileReport, ...]
    #: The outcome of network-config for each network renderer.
    renderers: dict[str, SeedOutcome]
    user_data: UserDataSummary | None
    problems: tuple[Problem, ...]

    @property
    def accepted(self) -> bool:
        """Tell whether cloud-init would use the seed and every document on it."""
        return not any(problem.severity is Severity.ERROR for problem in self.problems)

    def to_json(self) -> dict[str, Any]:
        """Return the report as a JSON object."""
        values = asdict(self, dict_factory=_convert_to_json)
        problems = [problem.to_json() for problem in self.problems]
        return {"accepted": self.accepted, **values, "problems": problems}

    def lines(self) -> list[str]:
        """Format the report for the terminal."""
        form = self.form
        if self.form not in (FOLDER, DOCUMENT):
            form += f", label {self.label or 'none'}"
        if self.form != DOCUMENT:
            form += f", instance-id {self.instance_id or 'none'}"
        lines = [f"{self.source}: {self._format_outcome()}", form]
        lines += [
            f"  {file.name}: {file.size} bytes, {file.kind}"
            f"{f', {file.outcome}' if file.outcome else ''}, sha256 {file.sha256}"
            for file in self.files
        ]
        if self.renderers:
            used = (f"{name} {outcome}" for name, outcome in self.renderers.items())
            lines.append(f"network-config: {', '.join(used)}")
        if self.user_data:
            lines += _format_user_data(self.user_data)
        return lines + [line for problem in self.problems for line in str(problem).splitlines()]

    def _format_outcome(self) -> str:
        subject = f"this {self.files[0].name}" if self.form == DOCUMENT else "this seed"
        if self.outcome is SeedOutcome.DROPPED:
            return f"cloud-init would not accept {subject}"
        if not self.accepted:
            return f"cloud-init would ignore some or all of {subject}"
        unknown = [file.name for file in self.files if file.outcome is SeedOutcome.UNKNOWN]
        if self.outcome is SeedOutcome.UNKNOWN or unknown:
            return f"cannot tell whether cloud-init would accept all of {subject}"
        return f"cloud-init would accept {subject}"


def _convert_to_json(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    return {
        name: value.isoformat() if isinstance(value, datetime) else value for name, value in pairs
    }


def _format_user_data(user_data: UserDataSummary) -> Iterator[str]:
    commands = format_count(user_data.commands, "command")
    yield f"user-data: {commands}, {format_count(user_data.private_keys, 'private key')}"
    for title, values in (
        ("hostname", (user_data.hostname,)),
        ("packages", user_data.packages),
        ("users", user_data.users),
    ):
        if any(values):
            yield f"  {title}: {', '.join(values)}"
    for file in user_data.files:
        keys = f", {format_count(file.private_keys, 'private key')}" if file.private_keys else ""
        outcome = "" if file.outcome is SeedOutcome.USED else f", {file.outcome}"
        yield f"  {file.path}: {file.size} bytes, {file.mode} {file.owner}{keys}{outcome}"
        for certificate in file.certificates:
            yield (
                f"    {certificate.subject or 'no subject'}, "
                f"SANs {', '.join(certificate.sans) or 'none'}, "
                f"expires {certificate.not_after:%Y-%m-%d}"
            )
