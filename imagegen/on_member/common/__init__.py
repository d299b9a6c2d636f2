"""Modules that programs in several folders use. Most are also a part of first boot."""
