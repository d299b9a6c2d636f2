"""The version of imagegen."""

__version__ = "0.7.0"
