"""The version of imagegen."""

__version__ = "0.5.0"
