"""Which cluster a store learns from the disks of its members."""

from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.operations.catch_up.ids import _find_unknown_cluster
from imagegen.session.session import Session


def test_among_several_clusters_only_a_majority_decides(simulated):
    expected = Session.from_spec(simulated.loaded.spec, simulated.pki).expected
    known, restored = expected.cluster.cluster_id, 0xABC

    def find(**cluster_ids):
        states = {name: Mock(report={"ids": (1, number)}) for name, number in cluster_ids.items()}
        return _find_unknown_cluster(expected, states)

    assert find(a=restored, b=restored, c=known) == restored
    assert find(a=restored, b=known, c=known) == 0
    with pytest.raises(ImagegenError, match="different clusters"):
        find(a=restored, b=known)
