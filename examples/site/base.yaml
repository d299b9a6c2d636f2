#cloud-config
# One base for all machines of a site. east.yaml and west.yaml both use it: `imagegen docs sites`.
users:
  - name: ops
    shell: /bin/bash
    sudo: ALL=(ALL) NOPASSWD:ALL
    ssh_authorized_keys:
      # Replace this key with your own.
      - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR

# Replace this certificate with that of your site's CA.
ca_certs:
  trusted:
    - |
      -----BEGIN CERTIFICATE-----
      MIIBpzCCAU6gAwIBAgIUJ4llXpMts9+BLXHV0AhtazB9baswCgYIKoZIzj0EAwIw
      GjEYMBYGA1UEAwwPRXhhbXBsZSBzaXRlIENBMB4XDTI2MTIyOTAxMzYzM1oXDTQ2
      MTIyNDAxMzYzM1owGjEYMBYGA1UEAwwPRXhhbXBsZSBzaXRlIENBMFkwEwYHKoZI
      zj0CAQYIKoZIzj0DAQcDQgAEp/zPOixtFlk+7BButCVYUCyMAnda9EyL1lblJy24
      B1vqhZJIAPYzof0h7FBIvCxAeP1dwOPJEy7GCCWXyXTpAaNyMHAwHQYDVR0OBBYE
      FKwC0LtVEQU01ff5UaKXvqFzTq7OMB8GA1UdIwQYMBaAFKwC0LtVEQU01ff5UaKX
      vqFzTq7OMA8GA1UdEwEB/wQFMAMBAf8wHQYDVR0eAQH/BBMwEaAPMA2CC2V4YW1w
      bGUub3JnMAoGCCqGSM49BAMCA0cAMEQCIHbAhl2VuGENmguj6HEdzRcE6qd80y8g
      dwFRNH56wxvmAiAzZ30tk6QpaD6gLPBV4s08P27crw+Jhu8vk9+no4S02w==
      -----END CERTIFICATE-----

fs_setup:
  - {device: /dev/disk/by-id/virtio-data, partition: auto, filesystem: ext4, label: data}
mounts:
  - [LABEL=data, /srv, ext4, "defaults,nofail"]

write_files:
  - path: /etc/motd
    append: true
    content: |
      This is ${imagegen.fqdn} of ${imagegen.cluster}.

runcmd:
  - apt-get update
  - DEBIAN_FRONTEND=noninteractive apt-get install --yes ufw
  - ufw allow 22/tcp
  - ufw --force enable

# cloud-init reboots after the commands of all files. etcd is installed after that.
power_state:
  mode: reboot
