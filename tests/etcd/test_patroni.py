"""Patroni's keys are recognised by their values, and only those of its nodes are listed."""

import pytest

from imagegen.etcd.patroni import PatroniKeys

NODE = '{"conn_url":"postgres://a/postgres","api_url":"http://a:8008/patroni","role":"primary"}'
SCOPE = {"initialize": "7312345678901234567", "config": '{"ttl":30}', "leader": "a"}


def see(prefix: str, values: dict[str, str | None], keys: PatroniKeys | None = None) -> PatroniKeys:
    keys = keys or PatroniKeys()
    for name, value in values.items():
        keys.see(f"{prefix}{name}".encode(), value and value.encode())
    return keys


def test_only_the_exact_names_of_a_scope_are_listed():
    keys = see("/pg/db/", SCOPE | {"members/a": NODE, "leaders": "x", "sync/x": "y", "sync": "{}"})
    see("/app/", {"leader": "web-1"}, keys)
    assert keys.scopes == [b"/pg/db/"]
    assert [*keys.list_node_keys()] == [b"/pg/db/leader", b"/pg/db/members/a", b"/pg/db/sync"]


@pytest.mark.parametrize(
    "values",
    [{"initialize": "true", "leader": "a"}, {"members/a": '{"name":"a"}', "config": '{"ttl":1}'}],
)
def test_other_programs_may_use_the_same_names(values):
    assert not see("/app/", values).scopes


def test_a_stopped_patroni_is_recognised_but_a_deleted_one_is_not():
    keys = see("/pg/db/", SCOPE)
    assert keys.scopes
    assert not see("/pg/db/", dict.fromkeys(SCOPE), keys).scopes
