"""Real etcd on machines from namespaces, with the files of its seeds. Needs root."""
