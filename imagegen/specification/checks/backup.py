"""Check the section `backup` together with other settings."""

import re
from collections.abc import Iterator

from imagegen.specification.distributions import get_family
from imagegen.specification.model import BackupSpec, Install
from imagegen.specification.partial_spec import PartialSpec, SettingProblem, create_warning

_S3 = re.compile(r"s3:(?P<scheme>https?://|//|)(?P<host>[^/]*)/*(?P<path>.*)")
#: A provider's endpoint with a bucket's name before it.
_BUCKET_IN_HOST = re.compile(
    r"(?P<bucket>[\w.-]+)\.(?P<endpoint>"
    r"s3([.-](?!.*\bvpce\.)[\w.-]+)?\.(amazonaws\.com(\.cn)?|backblazeb2\.com|wasabisys\.com"
    r"|scw\.cloud|cloud\.ovh\.net)|storage\.googleapis\.com"
    r"|[\w-]+\.(digitaloceanspaces|linodeobjects|your-objectstorage)\.com)(:443)?"
)


def check_backup(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the members can connect to etcd and to the repository, and get restic."""
    backup, install = spec.get(BackupSpec, "backup"), spec.get(Install, "install")
    if backup is None:
        return
    distribution = spec.get(str, "distribution")
    if distribution == "ubuntu-22.04":
        message = (
            "needs restic 0.14 or newer on the members, but ubuntu-22.04 ships an older version"
        )
        hint = "put a newer restic into /usr/local/bin of the image, or use ubuntu-24.04 or newer"
        yield create_warning(("backup",), message, hint)
    if re.search(r"://[^/@]*:[^/@]*@", backup.repository):
        # This password would be in user-data even if `secrets` is split or external.
        hint = (
            "remove the password from the spec, and set RESTIC_REPOSITORY in `environment_file`"
            " to the URL with the password"
        )
        yield SettingProblem(("backup", "repository"), "contains a password", hint)
    clients = [name for _, name in spec.iterate(str, "clients", int, "name")]
    if backup.client and backup.client not in clients:
        hint = f"add it: `clients: [{{name: {backup.client}}}]`"
        yield SettingProblem(("backup", "client"), f"{backup.client} is not in `clients`", hint)
    for key in ("ssh_key_file", "ssh_host_key"):
        if backup.repository.startswith("sftp:") != bool(getattr(backup, key)):
            message = "is required for" if not getattr(backup, key) else "has no effect without"
            yield SettingProblem(("backup",), f"{key} {message} an SFTP repository")
    files = [file.name for file in install.bundled_files] if install else []
    has_apt = get_family(distribution).has_apt
    if has_apt and files and not any(name.startswith("restic_") for name in files):
        message = "does not contain restic, which backups need"
        hint = "add the restic package to the bundle, unless the image already has it"
        yield create_warning(("install", "bundle"), message, hint)


def check_bucket(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about a bucket in the notation of other tools, which restic reads differently."""
    setting = ("backup", "repository")
    repository = spec.get(str, *setting) or ""
    if match := re.match(r"(gs|azure|b2|swift)://", repository):
        hint = f"write {match[1]}:BUCKET:/PATH"
        yield create_warning(
            setting, "is a URL, which restic does not accept for this service", hint
        )
    if not (match := _S3.fullmatch(repository)) or "@" in match["host"]:
        return
    host, path = match["host"].lower(), match["path"]
    hint = "write s3:https://HOST/BUCKET"
    known_hosts = {name for _, name in spec.iterate(str, "hosts", int, "names", int)}
    is_host = "http" in match["scheme"] or re.search("[.:]", host) or host in known_hosts
    if parts := _BUCKET_IN_HOST.fullmatch(host):
        meant = f"s3:https://{parts['endpoint']}/{parts['bucket']}/{path}".rstrip("/")
        message = "has the bucket in the host name, but restic reads the bucket from the path"
        yield create_warning(setting, message, f"{hint}: {meant}")
    elif not is_host and host != "localhost":
        message = f"restic reads {host} as the name of the server, not of the bucket"
        example = f"s3:https://s3.REGION.amazonaws.com/{host}/{path}".rstrip("/")
        hint += f". If {host} is your server, add https:// before it. If it is a bucket: {example}"
        yield create_warning(setting, message, hint)
    elif not path:
        yield create_warning(setting, "does not name a bucket after the server", hint)
