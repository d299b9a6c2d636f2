"""What a member prints while it waits for the others. tests/first_boot has real members."""

from __future__ import annotations

import pytest

from imagegen.on_member.firstboot.consent import Answers


@pytest.mark.parametrize("state", ["new", "existing"])
@pytest.mark.parametrize(
    ("note", "is_blocked"),
    [
        ("no answer within 10 s", True),
        ("No route to host", True),
        ("Connection refused", True),
        ("tls: certificate has expired", False),
        ("belongs to cluster 1, not 2", False),
    ],
)
def test_the_hint_names_a_firewall_if_the_error_fits(tmp_path, state, note, is_blocked):
    config = {
        **{"root": str(tmp_path), "others": [{"name": "b", "member_id": "b"}]},
        **{"initial_cluster_state": state, "bootstrap_until": "2999-01-01T00:00:00Z"},
        **{"client_url": "https://[fd00::1]:3379", "peer_listen": ["fd00::1", 3380]},
    }
    answers = Answers(config)
    answers.add("b", {}, note)
    _, hint = answers.describe()
    assert ("firewall must allow ports 3379 and 3380" in hint) is is_blocked
    assert ("without b" in hint) is (state == "new")
