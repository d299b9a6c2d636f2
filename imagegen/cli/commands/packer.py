"""``imagegen packer``: export Packer files for golden images."""

from imagegen.base.files import warn_of_exposed_file
from imagegen.builder.golden_image import BUILD_KEY, export_packer_files, write_build_seed
from imagegen.cli import parameters
from imagegen.cli.display.output import print_problems


def export(directory: parameters.ExportDirectory) -> None:
    """Copy the Packer files to a directory. Its README.md explains how to build an image."""
    for path in export_packer_files(directory):
        print(path)


def seed(directory: parameters.ExportDirectory) -> None:
    """Write the seed that a Packer build boots from, with a user and a temporary SSH key."""
    for path in write_build_seed(directory):
        print(path)
    print_problems(warn_of_exposed_file(directory / BUILD_KEY))
