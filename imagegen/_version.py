"""The version of imagegen."""

__version__ = "0.9.0"
