"""The version of imagegen."""

__version__ = "0.13.0"
