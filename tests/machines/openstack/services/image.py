"""Glance, with files as images."""

import os

from glance.common import wsgi_app
from glance.db.sqlalchemy import models
from sqlalchemy import create_engine

from .common import (
    FOLDER,
    create_database,
    find_paste_file,
    serialize_writes,
    serve,
    write_configuration,
)

stores = ("files", "os_glance_staging_store", "os_glance_tasks_store")
write_configuration(
    "glance-api",
    DEFAULT={"enabled_backends": "files:file"},
    glance_store={"default_backend": "files"},
    paste_deploy={
        "flavor": "keystone",
        "config_file": find_paste_file("glance", "glance-api-paste.ini"),
    },
    **{store: {"filesystem_store_datadir": FOLDER / store} for store in stores},
)
models.register_models(create_engine(create_database("glance-api")))
os.environ["OS_GLANCE_CONFIG_DIR"] = str(FOLDER)
serialize_writes()
serve("image", wsgi_app.init_app())
