"""Fetch files that the seed pins by their digest: a release of etcd, or a bundle of packages."""

from __future__ import annotations

import os
import shutil
import ssl
import tarfile
import time
import zlib
from http.client import HTTPException
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from imagegen.on_member.common.connections import PARTIAL_CHAIN
from imagegen.on_member.common.contract import EtcdConfig, InstallFile
from imagegen.on_member.common.copies import copy_from_disk, hash_file
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.progress import Progress, retry
from imagegen.on_member.common.system import get_etcd_version, parse_version

LARGEST, LONGEST = 1 << 28, 3600  # limits of a download in bytes and seconds; a release has 25 MB


def find_pinned_file(config: EtcdConfig) -> InstallFile:
    """Return the first file that the seed pins for this machine's architecture."""
    machine, files = os.uname().machine, config["install"]["files"]
    cpu = {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)
    for file in files:
        if file["architecture"] == cpu:
            return file
    names = ", ".join(file["name"] for file in files)
    raise FailedError(f"this machine is {cpu}; the spec pins only {names}", f"pin a file for {cpu}")


def fetch_pinned(
    config: EtcdConfig, progress: Progress, source: str = "", sha256: str = "", target: str = ""
) -> None:
    """Put a package or the programs of a release into the directory ``target``.

    ``source`` is a URL, or the name of a file on a disk. The default is the pinned release.
    """
    file = find_pinned_file(config).copy()
    if "://" in source:
        file["url"], file["sha256"] = source, sha256
    elif source:
        file["name"], file["sha256"] = source, sha256
    home = Path(target or locate(config, f"opt/etcd/{config['install']['version']}"))
    if file.get("package"):
        fetch_file(file, config, progress, home)
    elif not exists(home):
        archive = fetch_file(file, config, progress, Path(config["state_dir"], "bundle"))
        unpack(archive, home)
        archive.unlink()


def fetch_file(file: InstallFile, config: EtcdConfig, progress: Progress, folder: Path) -> Path:
    """Download or copy a file, retrying until it is available, and check its digest."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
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
    url = file.get("proxy")
    if "proxy_file" in file:
        url = Path(file["proxy_file"]).read_text().split('"')[1]
    # None disables the proxies of the environment.
    proxy = dict.fromkeys(("http", "https"), url) if url else None
    problem, end = "", time.monotonic() + LONGEST
    tls = ssl.create_default_context()
    # The rules of curl. Since Python 3.13, the default rejects a CA from `openssl req -x509`.
    tls.verify_flags = PARTIAL_CHAIN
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
        if exists(disk):
            problem = copy_from_disk(disk, path, Path(config["state_dir"], "disk"))
            if not problem:
                return ""
    return f"{path.name}: {problem}"


def unpack(path: Path, home: Path) -> None:
    """Install a release next to the others, completely or not at all, and check its version."""
    new = home.with_name(f".{home.name}.new")
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    try:
        with tarfile.open(path, "r|gz") as archive:
            for member in archive:
                name = member.name.partition("/")[2]
                if name in ("etcd", "etcdctl", "etcdutl") and (data := archive.extractfile(member)):
                    program = Path(new, name)
                    with program.open("wb") as copy:
                        shutil.copyfileobj(data, copy)
                    program.chmod(0o755)
    except (tarfile.TarError, EOFError, OSError, zlib.error) as problem:
        raise FailedError(f"cannot unpack {path.name}: {problem}") from problem
    if not exists(Path(new, "etcd")):
        raise FailedError(f"{path.name} does not contain */etcd")
    if (version := get_etcd_version(f"{new}/etcd")) != parse_version(home.name):
        raise FailedError(f"{path.name} contains etcd {'.'.join(map(str, version))}")
    os.sync()
    new.replace(home)
