"""imagegen.operations.adopt.client_port: what the answers of an old member mean."""

from unittest.mock import Mock

import pytest

from imagegen.client.errors import HttpStatusError, UnreachableError
from imagegen.operations.adopt.client_port import _ask_v2_api, _serves_gateway


@pytest.mark.parametrize(
    ("answer", "gateway", "v2"),
    [
        (HttpStatusError(400, where="a"), False, (True, ())),
        (HttpStatusError(404, where="a"), False, (False, ())),
        (HttpStatusError(405, where="a"), True, (True, ())),
        (UnreachableError("no answer", where="a"), None, (None, ())),
        (Mock(parsed_json={"node": {"nodes": [{"key": "/k"}]}}), True, (True, ("/k",))),
        (Mock(parsed_json=[]), True, (None, ())),
    ],
)
def test_an_api_is_served_missing_or_unknown(answer, gateway, v2):
    caller = Mock(fetch=Mock(side_effect=[answer, answer]))
    assert (_serves_gateway(caller, "a"), _ask_v2_api(caller, "a")) == (gateway, v2)
