"""Nova's API, conductor and scheduler, and three hosts whose hypervisor runs nothing."""

from nova import monkey_patch

monkey_patch.patch(backend="threading")

import os
import uuid

from nova import context, objects, service

objects.register_all()

from nova.api.metadata.base import InstanceMetadata
from nova.api.openstack import wsgi_app
from nova.compute import rpcapi
from nova.compute.manager import ComputeManager
from nova.db.api import models as api_models
from nova.db.main import models as cell_models
from nova.virt import configdrive, fake
from nova.virt.libvirt.driver import LibvirtDriver
from sqlalchemy import create_engine
from webob import Response
from webob.dec import wsgify

from .common import (
    FOLDER,
    SERVICE_LOGIN,
    create_database,
    find_paste_file,
    serialize_writes,
    serve,
    write_configuration,
)

#: The hosts' memory. Nova prefers the host with most of it, as on a cloud with unequal load.
HOSTS = {"host-1": 256 << 10, "host-2": 32 << 10, "host-3": 32 << 10}


class Hypervisor(fake.PredictableNodeUUIDDriver):
    """Stands in for libvirt: names the disks with that driver's code, and makes config drives."""

    vcpus = 64
    default_root_device_name = LibvirtDriver.default_root_device_name
    default_device_names_for_instance = LibvirtDriver.default_device_names_for_instance

    def init_host(self, host):
        super().init_host(host)
        self.memory_mb = self.resources.memory_mb = HOSTS[host]

    def spawn(self, context, instance, *arguments, network_info=None, **options):
        super().spawn(context, instance, *arguments, network_info=network_info, **options)
        metadata = InstanceMetadata(instance, network_info=network_info)
        with configdrive.ConfigDriveBuilder(metadata) as builder:
            builder.make_drive(str(FOLDER / f"config-drive-{instance.uuid}"))


def create_tables(name, models):
    url = create_database(name)
    models.BASE.metadata.create_all(create_engine(url))
    return url


def map_cell(cell_id, name):
    url = create_tables(name, cell_models)
    cell = objects.CellMapping(
        admin, uuid=cell_id, name=name, transport_url="fake:/", database_connection=url
    )
    cell.create()
    return cell


def start_host(name):
    host = service.Service.create(name, "nova-compute", topic_alt=rpcapi.RPC_TOPIC_ALT)
    host.start()
    objects.HostMapping(admin, host=name, cell_mapping=cell).create()
    return host


@wsgify
def answer(request):
    """Answer Nova's API, and /fail/HOST, after which that host carries out no requests."""
    if not request.path.startswith("/fail/"):
        return api
    host = hosts[request.path.removeprefix("/fail/")]
    host.rpcserver.stop()
    host.rpcserver_alt.stop()
    host.service_ref.forced_down = True
    host.service_ref.save()
    return Response()


configuration = write_configuration(
    "nova",
    DEFAULT={"compute_driver": "fake.Hypervisor", "vif_plugging_timeout": 0, "my_ip": "127.0.0.1"},
    api_database={"connection": create_tables("nova-api", api_models)},
    cinder={"catalog_info": "block-storage::publicURL"} | SERVICE_LOGIN,
    service_user={"send_service_user_token": True} | SERVICE_LOGIN,
    neutron=SERVICE_LOGIN,
    placement=SERVICE_LOGIN,
)
files = [find_paste_file("nova"), configuration]
os.environ["OS_NOVA_CONFIG_FILES"] = ";".join(files)
fake.Hypervisor = Hypervisor
# All hosts share one folder, where each would keep its identity.
ComputeManager._ensure_existing_node_identity = lambda *_: None
serialize_writes()
wsgi_app.init_global_data(files, "osapi_compute", "nova-api")
admin = context.get_admin_context()
map_cell(objects.CellMapping.CELL0_UUID, "nova-cell0")
cell = map_cell(str(uuid.uuid4()), "nova")
service.Service.create(binary="nova-conductor").start()
hosts = {name: start_host(name) for name in HOSTS}
service.Service.create(binary="nova-scheduler").start()
api = wsgi_app.init_application("osapi_compute", "nova-api")
serve("compute", answer)
