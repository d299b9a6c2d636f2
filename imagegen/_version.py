"""The version of imagegen."""

__version__ = "0.11.0"
