"""Neutron with ML2. Its networks exist only in its database."""

import os

from neutron import server
from neutron.db.migration.models import head
from neutron.plugins.ml2.drivers.mech_agent import AgentMechanismDriverBase
from neutron.server.api import api_server
from sqlalchemy import create_engine

from .common import (
    SERVICE_LOGIN,
    create_database,
    find_paste_file,
    serialize_writes,
    serve,
    write_configuration,
)


def bind_port(_, context):
    """Stand in for the hosts' agents, and accept every port."""
    context.set_binding(context.segments_to_bind[0]["id"], "tap", {}, status="ACTIVE")


os.environ["OS_NEUTRON_CONFIG_FILES"] = write_configuration(
    "neutron",
    DEFAULT={
        "core_plugin": "ml2",
        "api_paste_config": find_paste_file("neutron"),
        "dhcp_agent_notification": False,
    },
    ml2={
        "type_drivers": "local",
        "tenant_network_types": "local",
        "mechanism_drivers": "openvswitch",
        "extension_drivers": "port_security",
    },
    nova=SERVICE_LOGIN,
)
head.get_metadata().create_all(create_engine(create_database("neutron")))
AgentMechanismDriverBase.bind_port = bind_port
serialize_writes()
serve("network", server.boot_server(api_server))
