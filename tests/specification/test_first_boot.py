"""Test the settings that need the first-boot program."""

import pytest

from imagegen.specification.first_boot import NEEDS_PROGRAM
from imagegen.specification.reference import spec_schema
from tests.specification.specs import PLAIN, SHA, find_problems

#: A valid value of each setting that needs the first-boot program.
SETTINGS = {
    "secrets: split": "secrets: split",
    "secrets: external": "secrets: external",
    "after_boot: scrub": "after_boot: scrub",
    "bootstrap_until": "bootstrap_until: 2030-01-01T00:00:00Z",
    "backup": "backup: {repository: /srv/backups, password_file: password}",
    "renewal": "renewal: {url: https://www.example.org/etcd}",
    "data_disk": "data_disk: {device: /dev/vdb}",
    "install.mode: bundle": "install: {mode: bundle, bundle: [{file: "
    f"etcd-v3.5.33-linux-amd64.tar.gz, sha256: {SHA}}}]}}",
    "install.minimum_version": 'install: {minimum_version: "3.4.0"}',
}


@pytest.mark.parametrize("setting", SETTINGS)
def test_plain_members_reject_what_needs_the_program(setting):
    """Report the setting and the purpose of the program, and accept it with the program."""
    text = PLAIN + SETTINGS[setting]
    purpose = NEEDS_PROGRAM[setting]
    [problem] = [p for p in find_problems(f"{text}\nfirst_boot: plain\n") if purpose in p]
    assert f" {setting.partition(': ')[0]}: " in problem
    assert not any(purpose in p for p in find_problems(text))


def test_names_are_settings():
    """Find each setting of the list in the spec's schema, with its value."""
    for setting in NEEDS_PROGRAM:
        if setting.startswith(("--", "imagegen ", "target ")):
            continue
        name, _, value = setting.partition(": ")
        schema = spec_schema()
        for key in name.split("."):
            schema = schema["properties"][key]
        assert not value or value in schema["enum"]


def test_packages_of_plain_members_must_be_a_list():
    """Reject text, which cannot be appended to imagegen's own list."""
    text = PLAIN + "extra_user_data: {packages: htop}\n"
    assert any("must be a list" in p for p in find_problems(f"{text}first_boot: plain\n"))
    assert not any("must be a list" in p for p in find_problems(text))
