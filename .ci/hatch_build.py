"""Add generated files to a wheel or sdist, without writing to the checkout, which can be read-only.

They are the commit, and for a wheel the shortened modules of the members' program.
"""

import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class AddGeneratedFiles(BuildHookInterface):  # type: ignore[misc] # hatchling has no types
    """The build hook that adds the files."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files, except for an editable install."""
        sys.path.insert(0, self.root)
        sys.dont_write_bytecode = True
        from imagegen.base.commit import COMMIT_FILE, describe_commit
        from imagegen.documents.program import SHORTENED, shorten_all_modules

        if version == "editable":
            return
        files = {f"imagegen/{COMMIT_FILE.name}": f"{describe_commit()}\n"}
        if self.target_name == "wheel":
            files[f"imagegen/on_member/{SHORTENED.name}"] = shorten_all_modules()
        self.folder = tempfile.TemporaryDirectory()
        for name, text in files.items():
            path = Path(self.folder.name, Path(name).name)
            path.write_text(text, encoding="ascii")
            build_data["force_include"][str(path)] = name
