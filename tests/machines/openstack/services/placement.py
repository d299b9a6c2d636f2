"""Placement, which Nova's scheduler asks for hosts with room."""

import os

from placement import wsgi

from .common import FOLDER, create_database, serialize_writes, serve, write_configuration

write_configuration(
    "placement",
    placement_database={"connection": create_database("placement"), "sync_on_startup": True},
)
os.environ["OS_PLACEMENT_CONFIG_DIR"] = str(FOLDER)
serialize_writes()
serve("placement", wsgi.init_application())
