"""Test a seed with the cloud-init that is installed on this machine."""

import base64
import json
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from imagegen.base.paths import is_dir
from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.inspection.seed.findings import SeedOutcome, combine_outcomes
from imagegen.inspection.seed.source import SeedSource
from imagegen.media.nocloud import LABELS

_PROGRAM = Path(__file__).with_name("cloud_init_probe.py")
#: A directory in memory, because seeds contain private keys.
_SHARED_MEMORY = Path("/dev/shm")  # noqa: S108  # only holds a new private directory
_MODULE = "-m cloudinit.cmd.main"


@frozen
class CloudInitVerdict:
    """The result of processing a seed with the installed cloud-init."""

    version: str
    outcome: SeedOutcome
    #: The outcomes of the documents that cloud-init read.
    documents: dict[str, SeedOutcome]
    #: The outcome of network-config for each network renderer.
    renderers: dict[str, SeedOutcome]
    #: The places that violate cloud-init's schema; None if it could not be checked.
    schema: tuple[str, ...] | None

    def to_lines(self) -> list[str]:
        """Format the result for the terminal."""
        lines = [f"installed cloud-init {self.version}: seed {self.outcome}"]
        lines += [f"  {name}: {outcome}" for name, outcome in self.documents.items()]
        if self.renderers:
            used = ", ".join(f"{name} {outcome}" for name, outcome in self.renderers.items())
            lines.append(f"  network-config: {used}")
        if self.schema is None:
            lines.append("  schema: not checked, because jsonschema is not installed")
        elif self.schema:
            lines.append(f"  schema: errors at {', '.join(self.schema)}")
        return lines


def ask_cloud_init(seed_source: SeedSource) -> CloudInitVerdict:
    """Process a seed, or one of its documents, with the cloud-init on this machine.

    cloud-init runs in a scratch directory and does not change the machine. The image is not
    mounted: blkid, which cloud-init uses as well, tells whether cloud-init would find it. For a
    config drive, cloud-init gets only user-data, so the verdict on the whole drive is "not known".
    """
    files = dict(seed_source.documents)
    if seed_source.single_document or seed_source.drive_folder:
        files = {"user-data": b"", "meta-data": b"instance-id: i\n"} | files
    elif seed_source.volume and seed_source.path and not _is_detected_by_blkid(seed_source.path):
        files = {}
    folder = _SHARED_MEMORY if is_dir(_SHARED_MEMORY) else None
    with tempfile.TemporaryDirectory(prefix="imagegen-", dir=folder) as scratch:
        output = run_cloud_init(find_interpreter(), [files], Path(scratch), seconds=60, schema=True)
    [verdict] = output["verdicts"]
    return CloudInitVerdict(
        version=output["version"],
        outcome=SeedOutcome.UNKNOWN if seed_source.drive_folder else SeedOutcome(verdict["seed"]),
        documents={
            name: combine_outcomes({SeedOutcome(outcome) for _, outcome in parts})
            for name, parts in verdict["documents"].items()
            if parts
        },
        renderers={
            name: SeedOutcome(outcome) for name, outcome in verdict["network"].items() if outcome
        },
        schema=None if verdict["schema"] is None else tuple(verdict["schema"]),
    )


def _is_detected_by_blkid(image: Path) -> bool:
    """Tell whether blkid reports a type and a label that cloud-init looks for."""
    program = shutil.which("blkid") or shutil.which("blkid", path="/usr/sbin:/sbin")
    if not program:
        return True  # blkid is not installed: rely on imagegen's own check of the label
    command = [program, "-p", "-o", "export", str(image)]
    process = subprocess.run(command, capture_output=True, check=False, timeout=60)  # noqa: S603
    output = process.stdout.decode(errors="replace").splitlines()
    labels = (*(f"LABEL={label}" for label in LABELS), f"LABEL_FATBOOT={LABELS[0]}")
    types = ("TYPE=iso9660", "TYPE=vfat")
    # For a partitioned disk, blkid does not report labels. In the guest, it checks partitions.
    partitioned = any(line.startswith("PTTYPE=") for line in output)
    return partitioned or all(any(line in output for line in lines) for lines in (labels, types))


def find_interpreter() -> list[str]:
    """Return the command for the Python that runs the installed cloud-init."""
    usual = "/usr/bin:/usr/local/bin"
    program = shutil.which("cloud-init") or shutil.which("cloud-init", path=usual)
    text = Path(program).read_text(encoding="utf-8", errors="replace") if program else ""
    if shebang := re.match(r"#!\s*(.*python.*)", text):
        return shlex.split(shebang[1])
    if program and _MODULE in text:  # `cloud-init` can be a shell script that starts Python
        return ["sh", "-c", text.replace(_MODULE, ""), program]
    message = "cloud-init is not installed on this machine"
    if program:
        message = "cannot find the Python interpreter that cloud-init uses"
    hint = "install the cloud-init package, or omit --with-cloud-init"
    raise ImagegenError(message, where=program or "", hint=hint)


def run_cloud_init(
    python: Sequence[str],
    seeds: Sequence[Mapping[str, bytes]],
    scratch: Path,
    *,
    seconds: int,
    schema: bool = False,
) -> Any:
    """Run `cloud_init_probe` on seeds, and return its output."""
    encoded = [
        {name: base64.b64encode(content).decode() for name, content in seed.items()}
        for seed in seeds
    ]
    program = _PROGRAM.read_text(encoding="utf-8")
    # With -c, Python does not import modules from this directory. -B writes no bytecode.
    command = [*python, "-B", "-c", program, str(scratch), *(["schema"] if schema else [])]
    try:
        process = subprocess.run(  # noqa: S603  # the user's own cloud-init
            command,
            input=json.dumps(encoded).encode(),
            capture_output=True,
            check=False,
            timeout=seconds,
            cwd=scratch,
        )
        # Error messages may quote the documents, so they are not shown.
        return json.loads(process.stdout)
    except subprocess.TimeoutExpired:
        failure = f"did not finish within {seconds} seconds"
    except OSError, ValueError:
        failure = "failed"
    raise ImagegenError(f"the installed cloud-init {failure}", hint="omit --with-cloud-init")
