"""Cinder's API, scheduler and volume service, with files as volumes."""

from cinder import monkey_patch

monkey_patch.patch(backend="threading")

import sys

from cinder import objects

objects.register_all()

from cinder import privsep, service
from cinder.db import migration
from cinder.image import image_utils
from cinder.volume.driver import VolumeDriver
from cinder.wsgi.wsgi import initialize_application
from eventlet import tpool
from oslo_config.cfg import CONF

from .common import (
    FOLDER,
    SERVICE_LOGIN,
    find_paste_file,
    serialize_writes,
    serve,
    write_configuration,
)


class FileDriver(VolumeDriver):
    """Stands in for a storage system."""

    def create_volume(self, volume):
        (FOLDER / f"volume-{volume.id}").touch()

    def delete_volume(self, volume):
        (FOLDER / f"volume-{volume.id}").unlink()

    def copy_image_to_volume(self, context, volume, image_service, image_id, **_):
        path = str(FOLDER / f"volume-{volume.id}")
        image_utils.fetch_to_raw(context, image_service, image_id, path, "1M", run_as_root=False)

    def initialize_connection(self, volume, connector, **_):
        return {"driver_volume_type": "local", "data": {}}

    def get_volume_stats(self, refresh=False):
        capacity = dict.fromkeys(("total_capacity_gb", "free_capacity_gb"), 1000)
        return {"volume_backend_name": "files", "storage_protocol": "file", **capacity}

    def _do_nothing(self, *_, **__):
        pass

    check_for_setup_error = terminate_connection = _do_nothing
    create_export = ensure_export = remove_export = _do_nothing


configuration = write_configuration(
    "cinder",
    DEFAULT={
        "api_paste_config": find_paste_file("cinder"),
        "enabled_backends": "files",
        "glance_catalog_info": "image:image:publicURL",
    },
    files={"volume_driver": "__main__.FileDriver"},
    nova=SERVICE_LOGIN,
)
sys.argv += ["--config-file", configuration]
privsep.sys_admin_pctxt.set_client_mode(False)
tpool.Proxy = lambda target, *_, **__: target
tpool.execute = lambda function, *arguments, **options: function(*arguments, **options)
serialize_writes()
CONF(sys.argv[1:], project="cinder")
migration.db_sync()
application = initialize_application()
service.Service.create(binary="cinder-scheduler").start()
service.Service.create(host="storage@files", service_name="files", binary="cinder-volume").start()
serve("volume", application)
