"""All commands, by whether they contact a cluster. A new command must be added here."""

ADOPT = (
    "again --endpoint https://192.0.2.11:2379 --dry-run -o again.yaml --pki adopted"
    " --ca pki/small/client-ca.pem --ca-key pki/small/client-ca-key.pem"
    " --peer-ca pki/small/peer-ca.pem --peer-ca-key pki/small/peer-ca-key.pem"
    " --cert pki/small/clients/client.pem --key pki/small/clients/client-key.pem"
)
#: The arguments and the exit status of each command, in an order in which each can run twice on the
#: cluster of tests/real_etcd/test_jump_host.py. WAY is another word in each run.
CLUSTER_COMMANDS = {
    "adopt": (ADOPT, 0),
    "member send-keys": ("cluster.yaml --wait 1m", 0),
    "member install": ("cluster.yaml --pki mixed --yes", 0),
    "member add": ("larger.yaml small-4 --dry-run", 0),
    "member replace": ("cluster.yaml small-1", 1),
    "member remove": ("cluster.yaml small-1 --dry-run", 0),
    "build": ("cluster.yaml --new-cluster --force", 1),
    "snapshot save": ("cluster.yaml WAY.db", 0),
    "snapshot restore": ("cluster.yaml WAY.db --dry-run", 0),
    "snapshot rescue": ("cluster.yaml rescued-WAY.db --from small-1 --before-restore", 1),
    "backup now": ("backup.yaml", 1),
    "reclaim": ("cluster.yaml", 0),
    "apply": ("cluster.yaml --member small-2 --yes", 0),
    "upgrade": ("cluster.yaml --dry-run", 0),
    "reboot": ("cluster.yaml --if-required --dry-run", 0),
    "certs revoke": ("cluster.yaml --member small-1 --pki undelivered --yes", 1),
    "certs renew": ("cluster.yaml --member small-2 --yes", 0),
    "certs rotate-ca": ("cluster.yaml --peer --dry-run", 0),
    "auth plan": ("cluster.yaml", 0),
    "auth apply": ("cluster.yaml --yes", 0),
    "auth rotate": ("cluster.yaml patroni", 0),
    "status": ("cluster.yaml", 0),
    "auth disable": ("cluster.yaml", 0),
    "diff": ("cluster.yaml", 0),
    "store catch-up": ("cluster.yaml --yes", 0),
}
#: These read only files or the repository of the backups. A lab has a network of its own.
OTHER_COMMANDS = (
    *("init", "render", "check", "inspect", "targets", "docs", "schema", "pin"),
    *("templates export", "packer export", "packer seed", "certs list", "certs request"),
    *("store history", "store use", "store backup", "store restore", "store passphrase"),
    *("backup list", "backup restore"),
    *("lab up", "lab images", "lab status", "lab console", "lab ssh", "lab etcdctl"),
    *("lab drill", "lab down"),
)
