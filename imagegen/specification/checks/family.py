"""Check that the spec needs apt only if the members' distribution has it."""

from collections.abc import Iterator

from imagegen.specification.distributions import get_family
from imagegen.specification.first_boot import GUARDED_HINT, FirstBoot
from imagegen.specification.model import Install
from imagegen.specification.partial_spec import PartialSpec, SettingProblem

_USE_RELEASE = (
    "download and verify an etcd release archive. Then run `imagegen pin FILE`, and add its output"
    " to the spec"
)
_USE_CLOUD_INIT = "remove this setting; cloud-init installs what `extra_user_data.packages` lists"


def check_needs_of_apt(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report each setting that needs apt, on a distribution without it."""
    distribution, install = spec.get(str, "distribution"), spec.get(Install, "install")
    if get_family(distribution).has_apt:
        return
    needs_apt = f"needs apt, which {distribution} does not have"
    if spec.get(str, "first_boot") == FirstBoot.PLAIN:
        yield SettingProblem(("first_boot",), f"plain {needs_apt}", GUARDED_HINT)
    if install is None:
        return
    if install.pinned_packages:
        path = ("install",) if ("install",) in spec.places else ("distribution",)
        message = f"imagegen cannot install etcd from packages on {distribution}"
        yield SettingProblem(path, message, _USE_RELEASE)
    if install.extra_packages:
        yield SettingProblem(("install", "extra_packages"), needs_apt, _USE_CLOUD_INIT)
    if install.apt:
        yield SettingProblem(("install", "apt"), needs_apt, "remove this setting")
