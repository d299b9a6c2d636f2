"""Run real etcd with the output of `imagegen build`, as on its members.

The machines are those of :mod:`tests.harness.namespaces`. They need root, and the programs from
`.ci/tools` on PATH.
"""
