"""The version of imagegen."""

__version__ = "0.8.0"
