"""The version of imagegen."""

__version__ = "0.14.0"
