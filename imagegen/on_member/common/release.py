"""Install files that the seed pins by their digest: a release of etcd, or a bundle of packages."""

from __future__ import annotations

import os
import pwd
import shutil
import ssl
import tarfile
import time
import zlib
from http.client import HTTPException
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from imagegen.on_member.common.contract import EtcdConfig, InstallFile
from imagegen.on_member.common.copies import copy_from_disk, hash_file
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import link, locate
from imagegen.on_member.common.packages import is_installed, try_install
from imagegen.on_member.common.progress import Progress, retry
from imagegen.on_member.common.system import (
    get_etcd_version,
    get_last_line,
    parse_version,
    run_program,
)

LARGEST, LONGEST = 1 << 28, 3600  # limits of a download in bytes and seconds; a release has 25 MB


def install_files(config: EtcdConfig, progress: Progress) -> None:
    """Install the files that the seed pins by digest: unpack a release, or install packages."""
    options = config["install"]
    machine = os.uname().machine
    cpu = {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)
    files = [file for file in options["files"] if file["architecture"] in (cpu, "all")]
    if cpu not in [file["architecture"] for file in files]:
        names = ", ".join(file["name"] for file in options["files"])
        raise FailedError(
            f"this machine is {cpu}; the spec pins only {names}", f"pin a file for {cpu}"
        )
    folder = Path(config["state_dir"], "bundle")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if options["version"]:
        if not locate(config, f"opt/etcd/{options['version']}").exists():
            unpack(config, fetch_file(files[0], config, progress, folder))
    elif not is_installed([file["package"] for file in files], options.get("hold", "")):
        paths = [str(fetch_file(file, config, progress, folder)) for file in files]
        progress.report("installing", " ".join(file["package"] for file in files))
        if problem := try_install(paths, options.get("hold", "")):
            raise FailedError(problem, "add all missing dependencies to install.bundle")
    for path in folder.iterdir():
        path.unlink()


def fetch_file(file: InstallFile, config: EtcdConfig, progress: Progress, folder: Path) -> Path:
    """Download or copy a file, retrying until it is available, and check its digest."""
    path = Path(folder, file["name"])
    source = file.get("url") or f"a disk labelled {' or '.join(config['install']['discs'])}"
    progress.report("installing", f"{path.name} from {source}")
    retry(
        lambda: download(file, path) if "url" in file else copy_from_any_disk(path, config),
        progress,
    )
    if (digest := hash_file(path)) != file["sha256"]:
        size = path.stat().st_size
        path.unlink()
        raise FailedError(
            f"{path.name} has SHA-256 {digest} ({size} bytes), not {file['sha256']}",
            "replace the file at its source",
        )
    return path


def download(file: InstallFile, path: Path) -> str:
    """Download a file once; return the problem, and delete an incomplete file."""
    # None disables the proxies of the environment.
    proxy = dict.fromkeys(("http", "https"), file["proxy"]) if file.get("proxy") else None
    problem, end = "", time.monotonic() + LONGEST
    tls = ssl.create_default_context()
    # The rules of curl. Since Python 3.13, the default rejects a CA from `openssl req -x509`.
    tls.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        opener = build_opener(ProxyHandler(proxy), HTTPSHandler(context=tls))
        opened = opener.open(file["url"], timeout=60)
        with opened as answer, path.open("wb") as copy:
            while not problem and (piece := answer.read1(1 << 20)):
                copy.write(piece)
                if copy.tell() > LARGEST or time.monotonic() > end:
                    problem = f"too large or too slow, stopped after {copy.tell()} bytes"
            expected = int(answer.headers.get("Content-Length") or copy.tell())
            if not problem and copy.tell() != expected:
                problem = f"incomplete, {copy.tell()} of {expected} bytes"
    except (OSError, HTTPException) as error:
        problem = str(error)
    if problem:
        path.unlink(missing_ok=True)
        return f"{path.name}: {problem}"
    return ""


def copy_from_any_disk(path: Path, config: EtcdConfig) -> str:
    """Copy a file from the first disk that has it; return the problem if none has."""
    labels = config["install"]["discs"]
    problem = f"no disk labelled {' or '.join(labels)}"
    for label in labels:
        disk = locate(config, f"dev/disk/by-label/{label}")
        if disk.exists():
            problem = copy_from_disk(disk, path, Path(config["state_dir"], "disk"))
            if not problem:
                return ""
    return f"{path.name}: {problem}"


def unpack(config: EtcdConfig, path: Path) -> None:
    """Install a release next to the others, completely or not at all, and check its version."""
    home = locate(config, f"opt/etcd/{config['install']['version']}")
    new = home.with_name(f".{home.name}.new")
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    top = path.name.removesuffix(".tar.gz")
    names = [f"{top}/{name}" for name in ("etcd", "etcdctl", "etcdutl")]
    try:
        with tarfile.open(path, "r|gz") as archive:
            for member in archive:
                if member.name in names and (data := archive.extractfile(member)):
                    program = Path(new, Path(member.name).name)
                    with program.open("wb") as copy:
                        shutil.copyfileobj(data, copy)
                    program.chmod(0o755)
    except (tarfile.TarError, EOFError, OSError, zlib.error) as problem:
        raise FailedError(f"cannot unpack {path.name}: {problem}") from problem
    if not Path(new, "etcd").exists():
        raise FailedError(f"{path.name} does not contain {names[0]}")
    if (version := get_etcd_version(f"{new}/etcd")) != parse_version(home.name):
        raise FailedError(f"{path.name} contains etcd {'.'.join(map(str, version))}")
    os.sync()
    new.replace(home)


def activate_release(config: EtcdConfig) -> None:
    """Point the links to the release with one rename, and create a user for etcd."""
    release, owner = config["install"]["version"], config["owner"]
    if not release:
        return
    try:
        pwd.getpwnam(owner)
    except KeyError:
        home = ("--home-dir", "/var/lib/etcd", "--shell", "/usr/sbin/nologin")
        status, output = run_program("useradd", "--system", "--user-group", *home, owner)
        if status:
            raise FailedError(f"useradd: {get_last_line(output)}") from None
    current = locate(config, "opt/etcd/current")
    link(current, release)
    for program in current.iterdir():
        link(
            locate(config, f"usr/local/bin/{program.name}"),
            f"../../../opt/etcd/current/{program.name}",
        )
