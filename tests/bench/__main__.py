"""Compare builds with a shell script that uses cfssl, envsubst and cloud-localds.

All figures are for complete processes, including start-up. Times are the minimum of several
alternating rounds, because other work on the machine can only increase them. The main comparison
runs in memory (/dev/shm), where syncing files takes no time: the script does not sync. Figures for
the disk include the time for syncing.
"""

import argparse
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import chdir
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import partial
from importlib.metadata import version
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from imagegen.builder.prepare import prepare_with_store
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.media import nocloud as seed
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.store.identity import build_record
from imagegen.store.store import Store

from .plot import plot
from .work import write_input, write_specs

ROOT = Path(__file__).parents[2]
SCRIPT = Path(__file__).parent / "loop.sh"
MEMORY = Path("/dev/shm")
PROGRAMS = {
    "cfssl": "golang-cfssl",
    "cfssljson": "golang-cfssl",
    "envsubst": "gettext-base",
    "cloud-localds": "cloud-image-utils",
    "genisoimage": "genisoimage",
}
#: Lets Python use bytecode, as in a normal installation.
ENVIRONMENT = {key: value for key, value in os.environ.items() if key[:10] != "PYTHONDONT"}
ENVIRONMENT["PYTHONPATH"] = str(ROOT)
IMAGEGEN = (sys.executable, "-m", "imagegen")


@dataclass(frozen=True)
class Cost:
    """The time and memory that a process and its children used."""

    seconds: float
    cpu_seconds: float
    peak_mib: float

    def per(self, members: int) -> Cost:
        """Return the time for one of this many members."""
        return Cost(self.seconds / members, self.cpu_seconds / members, self.peak_mib)

    def __str__(self) -> str:
        return f"{1000 * self.seconds:.1f} ms ({1000 * self.cpu_seconds:.1f} ms CPU)"


def run(command: Sequence[str | Path], **environment: str) -> Cost:
    """Run a command without output, and return its cost."""
    started = time.perf_counter()
    process = subprocess.Popen(
        [str(word) for word in command],
        env=ENVIRONMENT | environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    stderr = process.stderr.read()
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    seconds = time.perf_counter() - started
    process.stderr.close()
    if process.returncode:
        sys.exit(f"{command[0]} failed:\n{stderr.decode()[-2000:]}")
    return Cost(seconds, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024)


def measure_minimum(rounds: int, *actions: Callable[[], Cost]) -> list[Cost]:
    """Run the actions in turn, and return the minimum cost of each one."""
    results = [[action() for action in actions] for _ in range(rounds)]
    return [
        Cost(
            min(cost.seconds for cost in costs),
            min(cost.cpu_seconds for cost in costs),
            max(cost.peak_mib for cost in costs),
        )
        for costs in zip(*results, strict=True)
    ]


def build(specs: Sequence[Path], folder: Path, *options: str) -> Cost:
    """Build these clusters with new CAs in a temporary directory below ``folder``."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        roots = ("--output", f"{directory}/out", "--pki", f"{directory}/pki")
        return run([*IMAGEGEN, "build", *specs, *roots, *options])


def run_script(prepared: Path, folder: Path) -> Cost:
    """Build the prepared clusters with the shell script."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        return run([SCRIPT, prepared, directory])


def compare_one_cluster(work: Path, disk: Path, rounds: int) -> dict[str, object]:
    """Compare builds of one cluster, with one member and with five."""
    results: dict[str, object] = {}
    for layout in ("separate", "lab"):
        for members in (1, 5):
            name = f"{members} members, layout {layout}"
            specs = write_specs(work / name / "specs", clusters=1, members=members, layout=layout)
            write_input(work / name / "input", specs)
            imagegen, script, imagegen_on_disk, script_on_disk = measure_minimum(
                rounds,
                lambda s=specs: build(s, work),
                lambda n=name: run_script(work / n / "input", work),
                lambda s=specs: build(s, disk),
                lambda n=name: run_script(work / n / "input", disk),
            )
            results[name] = {
                "members": members,
                "layout": layout,
                "imagegen": asdict(imagegen),
                "loop": asdict(script),
                "imagegen_on_disk": asdict(imagegen_on_disk),
                "loop_on_disk": asdict(script_on_disk),
            }
            print(f"{name}: imagegen {imagegen}, shell script {script}", flush=True)
    return results


def compare_fleets(
    work: Path, disk: Path, *, clusters: int, loop_clusters: int, rounds: int
) -> dict[str, object]:
    """Compare the cost per member in many clusters. The script builds fewer clusters."""
    specs = write_specs(work / "fleet", clusters=clusters, members=5, layout="separate")
    write_input(work / "fleet-input", specs[:loop_clusters])
    sizes = sorted({1, max(1, clusters // 10), clusters})
    memory = {5 * n: build(specs[:n], work).peak_mib for n in sizes}
    jobs = str(os.cpu_count())
    serial, parallel, script = measure_minimum(
        rounds,
        lambda: build(specs, work),
        lambda: build(specs, work, "--jobs", jobs),
        lambda: run_script(work / "fleet-input", work),
    )
    on_disk = build(specs, disk)
    members, loop_members = 5 * clusters, 5 * loop_clusters
    result = {
        "members": members,
        "imagegen": asdict(serial),
        "imagegen_jobs": {"jobs": int(jobs), **asdict(parallel)},
        "imagegen_on_disk": asdict(on_disk),
        "imagegen_per_member": asdict(serial.per(members)),
        "imagegen_jobs_per_member": asdict(parallel.per(members)),
        "imagegen_on_disk_per_member": asdict(on_disk.per(members)),
        "loop_members_measured": loop_members,
        "loop_per_member": asdict(script.per(loop_members)),
        "peak_mib_by_members": memory,
    }
    for name in ("imagegen", "imagegen_jobs", "imagegen_on_disk"):
        share = Cost(**result[f"{name}_per_member"])
        print(f"per member of {members}, {name}: {share}", flush=True)
    print(f"per member of {loop_members}, shell script: {script.per(loop_members)}", flush=True)
    return result


def compare_versions(checkout: Path, work: Path, rounds: int) -> dict[str, float]:
    """Return how many times as long this version takes as another, with the same libraries."""
    specs = write_specs(work / "versions", clusters=20, members=5, layout="separate")

    def run_in(source: Path, *arguments: str | Path) -> Cost:
        with tempfile.TemporaryDirectory(dir=work) as directory, chdir(directory):
            return run([*IMAGEGEN, *arguments], PYTHONPATH=str(source))

    ratios = {}
    commands = {
        "--help": ["--help"],
        "five members": ["build", specs[0]],
        "a fleet of 100 members": ["build", *specs],
    }
    for name, arguments in commands.items():
        actions = (partial(run_in, source, *arguments) for source in (ROOT, checkout))
        this, other = measure_minimum(rounds, *actions)
        ratios[name] = round(this.seconds / other.seconds, 2)
        print(f"{name}: {this}, {checkout}: {other}; {ratios[name]} times as long")
    return ratios


def measure_start(rounds: int) -> dict[str, object]:
    """Measure the start-up time that a user notices, and the share of Typer in it."""
    completion = {
        "_IMAGEGEN_COMPLETE": "complete_bash",
        "COMP_WORDS": "imagegen bu",
        "COMP_CWORD": "1",
    }
    program = "import sys; sys.argv = ['imagegen']; from imagegen.cli.entry import main; main()"
    names = ("python", "import typer", "imagegen --help", "shell completion")
    costs = measure_minimum(
        rounds,
        lambda: run([sys.executable, "-c", "pass"]),
        lambda: run([sys.executable, "-c", "import typer"]),
        lambda: run([*IMAGEGEN, "--help"]),
        lambda: run([sys.executable, "-c", program], **completion),
    )
    for name, cost in zip(names, costs, strict=True):
        print(f"{name}: {cost}", flush=True)
    return {name: asdict(cost) for name, cost in zip(names, costs, strict=True)}


def measure_stages(work: Path, clusters: int = 20) -> dict[str, float]:
    """Return the CPU time per member of each stage, in ms, and the share of key generation."""
    specs = write_specs(work / "stages", clusters=clusters, members=5, layout="separate")
    now = datetime.now(UTC)
    options = Options(now=now)
    seconds_by_stage: dict[str, float] = {}

    def measure(stage: str, work: Callable[[], object]) -> object:
        started = time.process_time()
        result = work()
        elapsed = time.process_time() - started
        seconds_by_stage[stage] = seconds_by_stage.get(stage, 0) + elapsed
        return result

    templates = Templates()
    for number, spec in enumerate(specs):
        if number == 1:
            seconds_by_stage.clear()  # the first build also compiles templates
        loaded = measure("read the spec", lambda s=spec: load_spec(s, now=now))
        session = Session(loaded, options)
        prepared = measure("issue", lambda item=session: prepare_with_store(item, options, None))
        cluster, pki = prepared.cluster, prepared.pki
        store = Store(work / "store", cluster.name)
        with store.lock():
            record = build_record(cluster)
            measure("store", lambda s=store, r=record, p=pki: s.save(r, p))
        for member in cluster.members:
            documents = measure(
                "render and parse back",
                lambda c=cluster, m=member, p=pki: render_node(c, m, p, templates),
            )
            measure(
                "ISO and read back",
                lambda d=documents: seed.build_seed(d.files(), when=now),
            )
    members = 5 * (clusters - 1)
    key = ec.generate_private_key(ec.SECP256R1())
    started = time.process_time()
    for _ in range(200):
        ec.generate_private_key(ec.SECP256R1())
        key.sign(b"certificate", ec.ECDSA(hashes.SHA256()))
    pair = (time.process_time() - started) / 200
    # A cluster with five members has 13 pairs: two CAs, a client, and two for each member.
    stages = {stage: 1000 * seconds / members for stage, seconds in seconds_by_stage.items()}
    return stages | {"of which keys and signatures": 1000 * pair * 13 / 5}


def measure_sizes(work: Path) -> dict[str, int]:
    """Return the size of the example's documents and ISO, and of an ISO from cloud-localds."""
    directory = work / "sizes"
    roots = ("--output", directory / "out", "--pki", directory / "pki")
    run([*IMAGEGEN, "build", ROOT / "examples/icc-etcd.yaml", *roots])
    member = directory / "out/icc-etcd/members/icc-etcd-1"
    documents = ("user-data", "meta-data", "network-config")
    sizes = {name: (member / name).stat().st_size for name in (*documents, "seed.iso")}
    rounded = sum(-(-sizes[name] // 2048) * 2048 for name in documents)
    iso = directory / "cloud-localds.iso"
    user_data, meta_data, network = (member / name for name in documents)
    run(["cloud-localds", "-N", network, iso, user_data, meta_data])
    sizes |= {"documents in blocks": rounded, "ISO beside documents": sizes["seed.iso"] - rounded}
    sizes["cloud-localds ISO"] = iso.stat().st_size
    for name, size in sizes.items():
        print(f"{name}: {size:,} bytes")
    return sizes


def main() -> None:
    """Run all measurements."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench")
    parser.add_argument("--report", type=Path, help="write the figures to this JSON file")
    parser.add_argument("--plot", type=Path, help="write a chart to this SVG file")
    parser.add_argument("--clusters", type=int, default=200, help="number of clusters to build")
    parser.add_argument("--loop-clusters", type=int, default=4, help="clusters for the script")
    parser.add_argument("--rounds", type=int, default=5, help="repetitions")
    parser.add_argument("--against", type=Path, help="also compare with this checkout of imagegen")
    arguments = parser.parse_args()
    if missing := {package for name, package in PROGRAMS.items() if not shutil.which(name)}:
        sys.exit(f"apt-get install {' '.join(sorted(missing))}")
    load_before = os.getloadavg()
    with (
        tempfile.TemporaryDirectory(prefix="imagegen-bench-", dir=MEMORY) as memory,
        tempfile.TemporaryDirectory(prefix="imagegen-bench-") as disk,
    ):
        work = Path(memory)
        report = {
            "when": datetime.now(UTC).isoformat(timespec="seconds"),
            "python": platform.python_version(),
            "packages": {
                name: version(name)
                for name in ("cryptography", "jinja2", "pycdlib", "pyyaml", "typer")
            },
            "cores": os.cpu_count(),
            "start": measure_start(2 * arguments.rounds),
            "one_cluster": compare_one_cluster(work, Path(disk), arguments.rounds),
            "fleet": compare_fleets(
                work,
                Path(disk),
                clusters=arguments.clusters,
                loop_clusters=arguments.loop_clusters,
                rounds=min(arguments.rounds, 3),
            ),
            "milliseconds_by_stage": measure_stages(work),
            "bytes": measure_sizes(work),
            "load": {"before": load_before, "after": os.getloadavg()},
        }
        if arguments.against:
            checkout = arguments.against.resolve()
            report["against"] = compare_versions(checkout, work, 2 * arguments.rounds)
    for path, text in (
        (arguments.report, json.dumps(report, indent=2) + "\n"),
        (arguments.plot, plot(report)),
    ):
        if path:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)


if __name__ == "__main__":
    main()
