"""A member from a seed without seed.sh gets it from `apply`."""

import pytest

from imagegen.documents import guest
from tests.harness.simulation.operator import APPLY, DIFF, SSH
from tests.helpers.command import append, edit


@pytest.mark.slow
def test_the_gap_is_reported_and_closed(simulated):
    seeded, existing = (simulated[name].server for name in "bc")
    existing.locate(guest.SEED_SCRIPT).unlink()
    existing.locate(guest.EXISTING).touch()
    simulated.imagegen(*DIFF)
    seeded.locate(guest.SEED_SCRIPT).unlink()
    edit(seeded.locate(guest.ETCD_DEFAULTS), "ETCD_INITIAL_CLUSTER_TOKEN", "#")
    (mark := seeded.locate(f"{guest.MARKS}/config_mounts")).mkdir(parents=True)
    assert guest.SEED_SCRIPT in simulated.imagegen(*DIFF, status=2)

    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*DIFF)
    token = "ETCD_INITIAL_CLUSTER_TOKEN=" + existing.settings["ETCD_INITIAL_CLUSTER_TOKEN"]
    notes = [command[-1] for command in seeded.commands if token in command]
    assert notes == ["note_start", "note_ready"]
    seed = seeded.locate(guest.TAKEN).read_text().strip()
    assert f'"instance_id": "{seed}"' in seeded.locate(guest.CONFIG).read_text()
    assert mark.is_file()
    assert not existing.locate(guest.SEED_SCRIPT).exists()


def test_apply_repairs_the_image_except_on_machines_of_other_owners(simulated):
    seeded, existing = (simulated[name].server for name in "bc")
    existing.locate(guest.EXISTING).touch()
    simulated.imagegen(*APPLY, *SSH)
    for server, expected in ((seeded, ["hide_seed", "keep_network"]), (existing, [])):
        assert [command[-1] for command in server.commands if command[0] == "env"] == expected
        assert not [command for command in server.commands if "restart" in command]


@pytest.mark.slow
@pytest.mark.parametrize("repair", ["hide_seed", "keep_network"])
def test_a_failed_repair_of_the_image_does_not_stop_apply(simulated, repair):
    simulated["b"].server.fails_with = frozenset({repair})
    append(simulated.path, "etcd: {quota: 3GiB}\n")
    assert f"warning: b: seed.sh {repair}: " in simulated.imagegen(*APPLY, *SSH)
    assert "keep_network" in [command[-1] for command in simulated["b"].server.commands]
    simulated.imagegen(*DIFF)
