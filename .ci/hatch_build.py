"""Add the commit to a wheel or sdist, without writing to the checkout, which can be read-only."""

import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class AddCommit(BuildHookInterface):  # type: ignore[misc] # hatchling has no types
    """The build hook that adds the file."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the file, except for an editable install."""
        sys.path.insert(0, self.root)
        sys.dont_write_bytecode = True
        from imagegen.base.commit import COMMIT_FILE, describe_commit

        if version == "editable":
            return
        self.folder = tempfile.TemporaryDirectory()
        path = Path(self.folder.name, COMMIT_FILE.name)
        path.write_text(f"{describe_commit()}\n", encoding="ascii")
        build_data["force_include"][str(path)] = f"imagegen/{path.name}"
