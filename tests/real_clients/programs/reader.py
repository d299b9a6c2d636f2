"""Print a key twice a second, with one client for its whole life, from the first endpoint."""

import sys
import time
from urllib.parse import urlsplit

import etcd3

files = {"ca_cert": "ca.pem", "cert_cert": "python.pem", "cert_key": "python-key.pem"}
etcd = etcd3.client(urlsplit(sys.argv[1]).hostname, timeout=5, **files)
while True:
    try:
        print(etcd.get("/app/word")[0], flush=True)
    except Exception as error:
        print(repr(error), flush=True)
    time.sleep(0.5)
