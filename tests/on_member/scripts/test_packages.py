"""What a script makes of apt's answers when it installs a package."""

from unittest.mock import Mock

import pytest

from imagegen.on_member.scripts import packages


@pytest.mark.parametrize(
    ("statuses", "is_held"), [((0, 0, 0), True), ((0, 100, 0, 0), True), ((0, 100, 100), False)]
)
def test_a_package_is_held_once_it_is_installed_even_after_a_repair(monkeypatch, statuses, is_held):
    apt = Mock(side_effect=[(status, "E: interrupted\n") for status in statuses])
    monkeypatch.setattr(packages, "run_program", apt)
    monkeypatch.setattr(packages, "repair_dpkg", lambda _: True)
    problem = packages.try_install(["etcd-server"], "etcd-server")
    assert ("interrupted" in problem, apt.call_count) == (not is_held, len(statuses))
    assert (apt.call_args.args == ("apt-mark", "hold", "etcd-server")) is is_held
