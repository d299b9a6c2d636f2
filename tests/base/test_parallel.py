"""imagegen.base.parallel behaves the same with each version of Python."""

import subprocess
import sys

SCRIPT = """
from imagegen.base.parallel import map_parallel
print(*map_parallel(abs, [-1, -2, -3], jobs=2))
"""


def test_workers_do_not_run_the_script_again(tmp_path):
    (tmp_path / "fleet.py").write_text(SCRIPT)
    assert subprocess.check_output((sys.executable, tmp_path / "fleet.py")) == b"1 2 3\n"
