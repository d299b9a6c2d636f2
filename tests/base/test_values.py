"""Values behave like frozen dataclasses."""

import pickle
import subprocess
import sys
from dataclasses import FrozenInstanceError, field, replace
from unittest.mock import ANY

import pytest

from imagegen.base.problems import Problem
from imagegen.base.values import frozen
from tests.helpers.quotations import not_prose


@frozen
class Key:
    """A value with a secret, and with a required field after an optional one."""

    size: int = 2048
    name: str
    pem: str = field(repr=False)


@frozen
class Other:
    """Another class with the same fields."""

    size: int = 2048
    name: str
    pem: str


def test_values_are_equal_if_all_fields_are_equal():
    """They can also be members of a set and keys of a dictionary."""
    key = Key(name="ca", pem="secret")
    assert key == pickle.loads(pickle.dumps(key)) == Key(size=2048, name="ca", pem="secret")
    assert {key, replace(key), replace(key, size=4096)} == {key, replace(key, size=4096)}
    assert key != Other(name="ca", pem="secret")
    assert key == ANY


def test_repr_hides_secret_fields():
    """Private keys must not appear in tracebacks."""
    assert repr(Key(name="ca", pem="secret")) == "Key(size=2048, name='ca')"


def test_values_accept_only_keyword_arguments():
    """A new field can then be inserted anywhere without breaking callers."""
    with pytest.raises(TypeError):
        Key(2048, "ca", "secret")


def test_fields_cannot_be_assigned_or_deleted():
    """An assignment would change the hash of a value that is already in a set."""
    problem = Problem(where="", what="one")
    with pytest.raises(FrozenInstanceError):
        problem.where = "x"
    with pytest.raises(FrozenInstanceError):
        del problem.where
    assert problem in {Problem(where="", what="one")}


@pytest.mark.programs
def test_mypy_reports_assignments_and_missing_arguments(tmp_path):
    program = tmp_path / "program.py"
    program.write_text(
        "from imagegen import Problem\n"
        "problem = Problem(where='', what='one')\n"
        "problem.what = 'another'\n"
        "Problem(where='')\n"
    )
    result = subprocess.run(
        [sys.executable, "-m", "mypy", "--cache-dir", tmp_path / "cache", program],
        capture_output=True,
        text=True,
        check=False,
    )
    assert '3: error: Property "what" defined in "Problem" is read-only' in result.stdout
    assert not_prose('4: error: Missing named argument "what" for "Problem"') in result.stdout
