"""The version of imagegen."""

__version__ = "0.12.0"
