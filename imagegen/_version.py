"""The version of imagegen."""

__version__ = "0.6.0"
