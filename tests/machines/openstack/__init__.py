"""Follow the steps of target openstack on Nova, Placement, Neutron, Glance and Cinder.

    services     the programs of the cloud, and its stand-ins
    cloud        starts them, and gives a user the real client
    attempts     failed attempts, and the next ones
    members      a cluster in containers, and the replacement of its members
    terraform    the example for OpenStack's provider

Everything runs on the suite's LAN, which has no route to a metadata service.
"""
