"""How often the operator is asked for a passphrase."""

from unittest.mock import Mock

import pytest

from imagegen.pki.passphrase import PassphrasePrompt, get_given, get_known, list_candidates


@pytest.mark.parametrize(
    ("typed", "tried"), [([b"1", b"2", b"3", b"4"], 3), ([b"1", b"", b"3"], 1)]
)
def test_questions_end_after_three_mistakes_or_an_empty_answer(typed, tried):
    prompt = PassphrasePrompt(Mock(side_effect=typed))
    assert list(list_candidates(prompt)) == typed[:tried]
    assert not get_known(prompt)


def test_the_right_answer_is_tried_for_the_next_key():
    prompt = PassphrasePrompt(Mock(side_effect=[b"right", b"asked again"]))
    assert next(list_candidates(prompt)) == next(list_candidates(prompt)) == b"right"
    assert (get_known(prompt), get_given(prompt)) == (b"right", None)
