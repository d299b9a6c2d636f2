# An upstream etcd release, downloaded from your own web server.
#
# Advantage: upstream maintains this version, and it is the same on every distribution. Debian and
# Ubuntu only package older versions. Disadvantage: you have to download, pin and serve the
# archives, and install each patch release with `imagegen upgrade`. A package is less work: the
# distribution maintains it, and `imagegen upgrade` installs its fixes with apt.
cluster: release-etcd
members:
  - {name: release-etcd-1, address: 10.240.0.21}
  - {name: release-etcd-2, address: 10.240.0.22}
  - {name: release-etcd-3, address: 10.240.0.23}

distribution: ubuntu-22.04 # its own package is etcd 3.3

etcd:
  auto_compaction: 1h

install:
  mode: release
  release:
    version: "3.7.5"
    # Replace these digests: download the archives, compare them with the digests in the release
    # announcement, then run: imagegen pin etcd-v3.7.5-linux-*.tar.gz
    sha256:
      amd64: "0000000000000000000000000000000000000000000000000000000000000000"
      arm64: "0000000000000000000000000000000000000000000000000000000000000000"
    # Default: upstream's download URL. Members do not need any other outbound access.
    url: http://mirror.example.org/etcd/etcd-v{version}-linux-{architecture}.tar.gz
    # proxy: http://proxy.example.org:3128   # only for this download; packages use apt.proxy

# If your own CA has signed the certificate of the web server or proxy:
#
# extra_user_data:
#   ca_certs:
#     trusted:
#       - |
#         -----BEGIN CERTIFICATE-----
#         ...
#         -----END CERTIFICATE-----

# Without a network: `imagegen pin --bundle` prints this section for the same archives, and the
# build adds the files to each seed.
#
#   mode: bundle
#   bundle:
#     - {file: etcd-v3.7.5-linux-amd64.tar.gz, sha256: ...}
#
# A bundle can also contain packages. Add every package that the image lacks:
#
#     - {file: etcd-server_3.5.16-4_amd64.deb, sha256: ...}
#     - {file: etcd-client_3.5.16-4_amd64.deb, sha256: ...}

# Packages from your own repository, whose key apt trusts only for this repository:
#
#   mode: package
#   packages: ["etcd-server=3.5.30-1", "etcd-client=3.5.30-1"]
#   apt:
#     sources:
#       - name: etcd
#         uri: http://mirror.example.org/etcd
#         suite: jammy
#         components: [main]
#         key: |
#           -----BEGIN PGP PUBLIC KEY BLOCK-----
#           ...
#           -----END PGP PUBLIC KEY BLOCK-----
