"""Run each declared scenario as a test. The option --scenarios selects among them."""

import os
from dataclasses import asdict, replace

import pytest

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.architecture import ARCHITECTURES
from tests.harness.virtual.cloud_image import add_agent, build_cloud_image
from tests.harness.virtual.host import PACKAGES, install_packages
from tests.harness.virtual.image import RELEASES, Image, build_image, get_cache_directory
from tests.harness.virtual.testbed import open_testbed

from .selection import Guest

pytestmark = [pytest.mark.machines, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


def build_guest(guest: Guest) -> Image:
    architecture = ARCHITECTURES[guest.architecture]
    install_packages((*PACKAGES, *architecture.host_packages))
    release = replace(RELEASES[guest.release], architecture=architecture)
    if guest.is_cloud_image:
        return add_agent(build_cloud_image(release, find_mirror(), get_cache_directory()))
    return build_image(release, find_mirror(), get_cache_directory())


def test_scenario(scenario, record_property):
    record_property("scenario", str(scenario))
    with open_testbed(build_guest(scenario.guest), has_vms=bool(scenario.group.vm)) as testbed:
        record_property("saw", scenario.group.runs[scenario.name](testbed))
        record_property("ran", [str(software) for software in sorted(testbed.found)])
        record_property("first_boots", [asdict(figures) for figures in testbed.first_boots])
