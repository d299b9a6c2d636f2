"""The version of imagegen."""

__version__ = "0.4.0"
