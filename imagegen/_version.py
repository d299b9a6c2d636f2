"""The version of imagegen."""

__version__ = "0.3.0"
