"""Test seeds with the real cloud-init. The Python of cloud-init runs this file as a program.

    PYTHON -c TEXT-OF-THIS SCRATCH [schema] < seeds.json > verdicts.json

cloud-init's datasource, user-data handlers and network renderers process each seed as at first
boot. An audit hook blocks all effects outside of the scratch directory: mounts, processes,
network access and writes. The output never quotes a document, because it may contain a key.
"""

from __future__ import annotations

import base64
import json
import logging
import os
import re
import resource
import sys
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Callable, Iterator  # noqa: UP035  # this runs on older Pythons too

#: Outcomes for a seed, a document, or a part of a document.
USED, DROPPED, UNKNOWN = "used", "dropped", "not known"
#: The network renderers, with cloud-init's names for them.
RENDERERS = {"netplan": "netplan", "networkd": "networkd", "ifupdown": "eni"}

#: Memory limit in bytes, because an untrusted template could use any amount.
_MEMORY_LIMIT = 2**30
_WRITE_EVENTS = (
    "os.chmod", "os.chown", "os.link", "os.mkdir", "os.remove", "os.rename", "os.rmdir",
    "os.symlink", "os.truncate", "os.utime",
)  # fmt: skip
_PROCESS_AND_NETWORK_EVENTS = (
    "os.exec", "os.fork", "os.forkpty", "os.posix_spawn", "os.spawn", "os.system", "os.kill",
    "subprocess.Popen", "socket.bind", "socket.connect", "socket.getaddrinfo", "socket.sendto",
    "socket.gethostbyaddr", "socket.gethostbyname",
)  # fmt: skip


def confine(scratch: Path) -> None:
    """Block writes outside of ``scratch``, new processes and network access."""
    allowed_prefix = str(scratch.resolve()) + os.sep

    def check_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event in _PROCESS_AND_NETWORK_EVENTS:
            raise PermissionError("processes and network access are blocked")
        writes = event == "open" and arguments[2] & (os.O_WRONLY | os.O_RDWR | os.O_CREAT)
        if not writes and event not in _WRITE_EVENTS:
            return
        paths = arguments[:2] if event in ("os.link", "os.rename") else arguments[:1]
        for path in arguments[1:2] if event == "os.symlink" else paths:
            if not isinstance(path, (str, bytes, os.PathLike)) or os.fsdecode(path) == os.devnull:
                continue
            # These calls replace or delete a link at the path itself, and do not follow it.
            folder, name = os.path.split(os.fsdecode(path))
            if not f"{os.path.realpath(folder)}{os.sep}{name}".startswith(allowed_prefix):
                raise PermissionError("writes outside of the scratch directory are blocked")

    sys.addaudithook(check_event)


class RemoteSeedError(Exception):
    """The seed refers cloud-init to another source, which is not contacted."""


class CloudInitProbe:
    """A simulated machine that boots from one seed after another."""

    def __init__(self, scratch: Path, *, schema: bool) -> None:
        self.schema = schema
        self.scratch = self.folder = scratch
        #: The type and outcome of each part of the current document.
        self.parts: list[list[str]] = []
        #: The number of parts that handlers have used.
        self.uses = 0
        #: The machine's network interfaces, by MAC address.
        self.interfaces: dict[str, str] = {}
        # Import this module now: otherwise cloud-init would search for it at each write.
        sys.modules.setdefault("selinux", None)  # type: ignore[arg-type]
        self._replace_machine()
        self._count_handler_calls()

    def _replace_machine(self) -> None:
        """Replace what cloud-init reads from this machine, so that it finds only the seed."""
        from cloudinit import dmi, net, stages, util
        from cloudinit.net import cmdline, network_state
        from cloudinit.sources.DataSourceNoCloud import DataSourceNoCloud, DataSourceNoCloudNet

        self.sources = (DataSourceNoCloud, DataSourceNoCloudNet)
        util.get_cmdline = lambda: ""
        util.get_hostname = lambda *_: "machine"
        util.chownbyname = lambda *_: None
        util.find_devs_with = lambda *_, **__: ["/dev/seed"]
        util.mount_cb = lambda _, read, data=None, **__: read(f"{self.folder}/seed/", data)
        util.read_seeded = self._refuse_remote_seed
        dmi.read_dmi_data = lambda _: None
        cmdline.read_kernel_cmdline_config = cmdline.read_initramfs_config = lambda: None
        stages.fetch_base_config = self._get_system_config
        for module in (net, network_state):
            module.get_interfaces_by_mac = lambda *_, **__: self.interfaces

    def _count_handler_calls(self) -> None:
        """Record which parts of a document are used, without running or downloading anything."""
        from cloudinit import handlers, subp, user_data
        from cloudinit.handlers import cloud_config, shell_script, shell_script_by_frequency

        self.walk = handlers.walker_callback
        handlers.walker_callback = self._handle_part
        handlers.walker_handle_handler = self._count_use(lambda *_: None)
        subp.subp = self._count_boot_hook
        user_data.read_file_or_url = self._skip_include
        processor = user_data.UserDataProcessor
        processor._explode_archive = self._report_unused_archive(processor._explode_archive)
        configs = cloud_config.CloudConfigPartHandler
        configs._merge_part = self._count_merged_part(configs._merge_part)
        configs._merge_patch = self._count_use(configs._merge_patch)
        for scripts in (
            shell_script.ShellScriptPartHandler,
            shell_script_by_frequency.ShellScriptByFreqPartHandler,
        ):
            scripts.handle_part = self._count_script(scripts.handle_part)

    def _refuse_remote_seed(self, *_: Any, **__: Any) -> None:
        raise RemoteSeedError

    def _skip_include(self, *_: Any, **__: Any) -> Any:
        """Record an include, and return an empty document instead of downloading it."""
        self.parts.append(["include", UNKNOWN])
        return SimpleNamespace(code=200, contents=b"", ok=lambda: True)

    def _get_system_config(self, *_: Any, **__: Any) -> dict[str, Any]:
        paths = {"cloud_dir": f"{self.folder}/lib", "run_dir": f"{self.folder}/run"}
        return {
            "datasource_list": ["NoCloud"],
            "vendor_data": {"enabled": True, "prefix": []},
            "system_info": {"distro": "debian", "paths": paths},
        }

    def _count_use(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a handler: count the part as used, unless the handler raises an error."""

        def call(*args: Any, **kwargs: Any) -> Any:
            result = function(*args, **kwargs)
            self.uses += 1
            return result

        return call

    def _count_script(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a handler of scripts: count the part as used if the kernel could start it."""

        def call(handler: Any, data: Any, kind: str, name: str, payload: Any, *more: Any) -> None:
            function(handler, data, kind, name, payload, *more)
            self.uses += can_start(payload or "")

        return call

    def _count_boot_hook(self, command: Any = (), *_: Any, **__: Any) -> tuple[str, str]:
        """Skip a command. If it is a boot hook that the kernel could start, count it as used."""
        if command and "boothooks" in command[0]:
            self.uses += can_start(Path(command[0]).read_text())
        return "", ""

    def _count_merged_part(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap the merge of a part: count it only if its merge rules keep some of its keys."""
        from cloudinit import util

        def call(handler: Any, payload: str, headers: Any) -> None:
            function(handler, payload, headers)
            keys = set(util.load_yaml(payload)) - {"merge_how", "merge_type"}
            self.uses += not keys or bool(keys & set(handler.cloud_buf))

        return call

    def _report_unused_archive(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap the unpacking of an archive: record a dropped part if it yields nothing."""
        from cloudinit import util

        def call(processor: Any, archive: str, message: Any) -> None:
            before = len(message.get_payload() or ())
            function(processor, archive, message)
            entries = util.load_yaml(archive, default="none", allowed=(list, set))
            if len(message.get_payload() or ()) == before and entries and has_content(archive):
                self.parts.append(["archive", DROPPED])

        return call

    def _handle_part(self, data: Any, filename: str, payload: Any, headers: Any) -> None:
        before = self.uses
        self.walk(data, filename, payload, headers)
        if has_content(payload):
            self.parts.append([headers["Content-Type"], USED if self.uses > before else DROPPED])

    def inspect_seed(self, number: int, files: dict[str, bytes]) -> dict[str, Any]:
        """Process a seed, and return the outcomes for the seed and for each of its documents."""
        self.folder = self.scratch / str(number)
        (self.folder / "seed").mkdir(parents=True)
        for name, content in files.items():
            (self.folder / "seed" / name).write_bytes(content)
        result: dict[str, Any] = {
            "seed": DROPPED, "why": "", "documents": {}, "network": {}, "schema": [],
        }  # fmt: skip
        try:
            init = self._find_seed()
        except RemoteSeedError:
            return {**result, "seed": UNKNOWN}
        except Exception as error:
            return {**result, "why": type(error).__name__}
        if init is None:
            return result
        result["seed"] = USED
        try:
            # cloud-init also searches for the network before it reads user-data.
            init._find_networking_config()
            self._read_documents(init, result["documents"])
            if self.schema:
                result["schema"] = find_schema_faults(init.paths.get_ipath("cloud_config"))
        except Exception as error:
            # The error ends the whole stage, so cloud-init uses no document.
            result.update(why=type(error).__name__, documents={})
        result["network"] = {name: self._render_network(init, name) for name in RENDERERS}
        return result

    def _find_seed(self) -> Any:
        """Return cloud-init's state after it found the seed, or None if it ignores the seed."""
        from cloudinit import stages

        init = stages.Init(ds_deps=[])
        init.read_cfg()
        init.initialize()
        # The first source runs before the network is up, the second after.
        for kind in self.sources:
            source = kind(init.cfg, init.distro, init.paths)
            if source.get_data():
                init.datasource = source
                init._reset()
                init.instancify()
                return init
        return None

    def _read_documents(self, init: Any, documents: dict[str, list[list[str]]]) -> None:
        """Record in ``documents`` which parts of user-data and vendor-data are used."""
        source = init.datasource
        for name, process in (
            ("user-data", source.get_userdata),
            ("vendor-data", source.get_vendordata),
        ):
            self.parts = documents[name] = []
            process()
        init.update()
        self.parts = documents["user-data"]
        init._consume_userdata()
        self.parts = documents["vendor-data"]
        init._consume_vendordata("vendordata")

    def _render_network(self, init: Any, name: str) -> str | None:
        """Return the outcome for a renderer, or None if the seed does not configure a network."""
        from cloudinit.net import extract_physdevs, network_state, renderers

        try:
            config, source = init._find_networking_config()
            if getattr(source, "value", source) != "ds" or config is None:
                return None
            mac_addresses = ["02:00:00:00:00:01", *list_mac_addresses(config)]
            self.interfaces = {mac: f"eth{number}" for number, mac in enumerate(mac_addresses)}
            init.distro.networking.wait_for_physdevs(config)
            renderer = renderers.NAME_TO_RENDERER[RENDERERS[name]].Renderer(
                {"netplan_path": "etc/netplan/50-cloud-init.yaml"}
            )
            state = network_state.parse_net_config_data(config, renderer=renderer)
            renderer.render_network_state(state, target=str(self.folder / name))
        except Exception:
            return DROPPED
        if name == "netplan" and config["version"] == 2:
            kinds = ("ethernets", "bonds", "bridges", "vlans", "wifis")
            return USED if any(config.get(kind) for kind in kinds) else DROPPED
        matched = {
            device.get("set-name", key): device["match"].get("name")
            for key, device in (config.get("ethernets") or {}).items()
            if device and "match" in device
        }
        # cloud-init renames only these. Whether another interface has the name is not known.
        renamed = {name for _, name, *_ in extract_physdevs(config)}
        if any(
            name != matched_name and name not in renamed for name, matched_name in matched.items()
        ):
            return UNKNOWN
        is_used = any(interface["type"] != "loopback" for interface in state.iter_interfaces())
        return USED if is_used else DROPPED


def can_start(script: str) -> bool:
    """Tell whether a script begins with #! and the path of a program."""
    return bool(re.match(r"#![ \t]*[^\s/]*/", script))


def has_content(payload: str | bytes | None) -> bool:
    """Tell whether a part has a line that is not a comment."""
    text = payload if isinstance(payload, str) else (payload or b"").decode(errors="replace")
    programs = ("#!", "#part-handler", "#cloud-boothook")
    return text.lstrip().startswith(programs) or any(
        line.strip() and not line.startswith("#") for line in text.splitlines()
    )


def find_schema_faults(path: str) -> list[str] | None:
    """Return the places that violate cloud-init's schema, or None without jsonschema.

    A word that the schema does not contain may be a secret, so it is replaced with "?".
    """
    import yaml
    from cloudinit.config import schema

    if not find_spec("jsonschema"):
        return None
    schema_words = set(re.findall(r'"([^"]+)"', json.dumps(schema.get_schema())))
    try:
        config = yaml.safe_load(Path(path).read_text()) or {}
        schema.validate_cloudconfig_schema(config, strict=True, log_details=False)
    except schema.SchemaValidationError as error:
        paths = (problem[0].split(".") for problem in error.schema_errors)
        return sorted(
            {
                ".".join(word if word in schema_words or word.isdigit() else "?" for word in path)
                for path in paths
            }
        )
    return []


def list_mac_addresses(value: Any) -> Iterator[str]:
    """Yield the MAC addresses in a network-config, in the spelling of the kernel."""
    for key, nested in value.items() if isinstance(value, dict) else ():
        if key in ("mac_address", "macaddress") and isinstance(nested, str):
            yield nested.lower().replace("-", ":")
        else:
            yield from list_mac_addresses(nested)
    for nested in value if isinstance(value, list) else ():
        yield from list_mac_addresses(nested)


def main() -> None:
    """Process the seeds on standard input."""
    os.umask(0o077)
    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY_LIMIT, _MEMORY_LIMIT))
    scratch = Path(sys.argv[1])
    seeds = json.load(sys.stdin)
    confine(scratch)
    from cloudinit import version

    # Disable logging, because cloud-init's log messages quote the documents.
    logging.disable()
    probe = CloudInitProbe(scratch, schema="schema" in sys.argv[2:])
    verdicts = [
        probe.inspect_seed(number, {name: base64.b64decode(seed[name]) for name in seed})
        for number, seed in enumerate(seeds)
    ]
    json.dump({"version": version.version_string(), "verdicts": verdicts}, sys.stdout)


if __name__ == "__main__":
    main()
