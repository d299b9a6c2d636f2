# Three members for Terraform or OpenTofu. The platform has to assign these addresses.
cluster: demo
distribution: debian-13
members:
  - {name: demo-1, address: 192.0.2.11}
  - {name: demo-2, address: 192.0.2.12}
  - {name: demo-3, address: 192.0.2.13}
# Name the target in the spec: `build --force` removes the files of all other targets.
targets: [terraform]
