"""Compressed documents are the same on every system, and cannot fill the memory."""

import gzip

from imagegen.media.encodings import Encoding, decompress, encode_document


def test_the_header_names_neither_a_time_nor_a_system():
    assert encode_document(b"text", Encoding.GZIP)[:10].hex() == "1f8b08000000000002ff"


def test_decompression_stops_behind_16_mib():
    assert len(decompress(gzip.compress(bytes(2**20)) * 20)) == 16 * 2**20 + 1
