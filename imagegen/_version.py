"""The version of imagegen."""

__version__ = "0.10.0"
