"""OpenStack's services, one process each. They run with the Python that `.ci/openstack` installs.

    python-with-openstack -m tests.machines.openstack.services.NAME FOLDER

Each has its default policies, SQLite files, and a message bus inside its process. These parts are
stand-ins: `identity` for Keystone, and the drivers in `compute`, `network` and `volume`.
"""
