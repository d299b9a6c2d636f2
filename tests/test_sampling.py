"""The sample of a slow test stands for all its cases."""

from itertools import product

from tests.helpers.sampling import choose_sample


def test_a_sample_of_a_table_has_each_row_and_each_column():
    table = [{"row": row, "column": [column]} for row, column in product("abcd", "xyz")]
    sample = [table[index] for index in choose_sample(table, 2)]
    assert sorted(case["row"] for case in sample) == list("abcd")
    assert {case["column"][0] for case in sample} == set("xyz")


def test_a_sample_of_a_list_is_evenly_spaced():
    assert choose_sample([{"number": number} for number in range(9)], 3) == [0, 3, 6]
