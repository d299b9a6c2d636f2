"""``imagegen templates export``: copy the templates of the cloud-init documents."""

from imagegen.cli import parameters
from imagegen.cli.display.output import print_message
from imagegen.cli.parameters import format_command
from imagegen.documents.templates import export_templates


def export(directory: parameters.ExportDirectory) -> None:
    """Copy the shipped templates. Change them, then pass the directory to `build --templates`."""
    for path in export_templates(directory):
        print(path)
    command = format_command("build", "SPEC", "--templates", directory)
    print_message(f"Edit the templates you need, delete the rest, then run: {command}")
