"""Test that malicious or invalid YAML is an error, and does not use much memory."""

import tracemalloc

import pytest

from imagegen.specification.document_reader import format_excerpt
from imagegen.specification.read import parse_spec
from tests.specification.specs import PLAIN, Fault, assert_reported, find_problems

FAULTS = {
    "tab": Fault("cluster: c\nmembers:\n\t- a\n", ("c.yaml:3:1: ", "YAML")),
    "empty": Fault("", ("empty",)),
    "two documents": Fault("cluster: c\n---\ncluster: d\n", ("c.yaml:2:1: ", "YAML")),
}

#: A list of ten aliases of a list of ten aliases, and so on.
_LEVELS = [f"x{i}: &x{i} [{', '.join([f'*x{i - 1}' if i else 'a'] * 10)}]" for i in range(12)]
BOMB = f"{{{', '.join(_LEVELS)}}}"


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_aliases_that_expand_to_many_values_are_an_error():
    names = f"&names [{', '.join(['a.example'] * 1000)}]"
    entry = f"&entry {{address: 10.0.0.1, names: {names}}}"
    text = f"{PLAIN}hosts: [{entry}{', *entry' * 500}]\n"
    assert any("aliases" in problem for problem in find_problems(text))


@pytest.mark.slow
def test_too_many_values_are_an_error():
    files = "".join(f"    - {{path: /a/{n}, content: x}}\n" for n in range(7000))
    [problem] = find_problems(f"{PLAIN}extra_user_data:\n  write_files:\n{files}")
    assert "20,000 values" in problem
    assert "aliases" not in problem


LENGTH = 100_000
BEGIN_KEY = "-----BEGIN PGP PUBLIC KEY BLOCK-----"


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "text",
    [
        "a" * LENGTH,
        "\n" * LENGTH + "[x]\ny",
        f"{PLAIN}clients: [x" + "\n# x" * LENGTH,
        f"{PLAIN}ssh_authorized_keys: a{' ' * LENGTH}b\n",
        f"{PLAIN}ssh_authorized_keys: a{',' * LENGTH}b\n",
        f"cluster: c\nmembers: {'a 10.0.0.1 ' * LENGTH}\n",
        f"{PLAIN}install: {{apt: {{sources: [{{key: {BEGIN_KEY * (LENGTH // 30)}}}]}}}}\n",
    ],
    ids=["word", "lines", "comments", "spaces", "commas", "members", "keys"],
)
def test_long_text_is_rejected_in_linear_time(text):
    """With quadratic time, each of these would take minutes."""
    assert any(problem.startswith("error: ") for problem in find_problems(text))


def test_deep_nesting_is_an_error():
    assert find_problems("[" * 100_000)


def test_alias_has_the_value_that_it_refers_to():
    text = PLAIN.replace("10.0.0.1}", "10.0.0.1, dns_names: &names [x.example]}")
    spec, _ = parse_spec(text + "hosts: [{address: 10.0.0.9, names: *names}]\n", source="c.yaml")
    assert spec.hosts[0].names == ("x.example",)


def test_alias_of_itself_is_an_error():
    assert "extra_user_data.a" in str(find_problems(PLAIN + "extra_user_data: {a: &a [x, *a]}\n"))


@pytest.mark.parametrize("text", ["&a [*a]", "members: &a [*a]", f"members: {BOMB}"])
def test_hints_do_not_repeat_endless_aliases(text):
    assert any("expected a" in problem for problem in find_problems(text))


@pytest.mark.slow
def test_expanding_aliases_do_not_use_much_memory():
    tracemalloc.start()
    try:
        problems = find_problems(PLAIN + f"extra_user_data: {BOMB}\n")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert any("aliases" in problem for problem in problems)
    assert peak < 48 * 1024 * 1024


@pytest.mark.parametrize("key", ["extra_user_data", "network_config"])
@pytest.mark.parametrize(
    "document",
    [
        "\n    auth:\n# mine\n    - password: hunter2",
        "\n\tpassword: hunter2",
        ' [\n"root:hunter2", x',
    ],
)
def test_lines_that_may_contain_passwords_are_not_shown(key, document):
    text = f"# no {key}\nmembers:\n- name: a\n  {key}:{document}\n"
    excerpts = [format_excerpt(text, line, 0) for line in range(len(text.splitlines()))]
    assert all(excerpts[:3])
    assert not any(excerpts[3:])
