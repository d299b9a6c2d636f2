"""The ways to get a cluster for a test. Each has the methods of :class:`.base.BaseCluster`.

    package      members are                            needs                    forms in
    simulation   objects that run the real scripts      nothing                  no time
    loopback     etcd processes on 127.0.0.0/8          etcd                     a second
    namespaces   machines on a LAN, optionally systemd  root and .ci/tools       ten seconds
    virtual      containers or VMs that boot the seeds  root and Debian          20 s, or minutes

Use the first one that can show the behaviour. Only the members of `loopback` can be reached from
the test's own process, so it serves tests of imagegen's client and of first boot.
"""
