"""The names that pages and sections had in earlier manuals. Hints of those versions print them.

A place is a page and an anchor. An empty anchor stands for the whole page.
"""

#: The pages of earlier versions, with the place that has their text.
FORMER_PAGES = {
    "benchmarks": ("tested", "benchmarks"),
    "change-settings": ("maintenance", "change-settings"),
    "existing-vms": ("existing", "machines-that-exist"),
    "health": ("monitoring", "check-health"),
    "members": ("maintenance", "members"),
    "offline": ("network", "offline"),
    "reboot": ("maintenance", "reboot"),
    "reclaim": ("maintenance-details", "reclaim-space"),
    "scripts": ("by-hand", ""),
    "sizing": ("platforms", "size-the-machines"),
    "upgrades": ("etcd-versions", "upgrade"),
    "user-data": ("first-boot", ""),
}
#: The anchors of the sections that have moved from one page to another with their headings.
_MOVED = {
    ("backups", "backup-storage"): (
        "a-damaged-or-lost-repository a-full-storage if-the-repository-fails secrets"
        " with-authentication"
    ),
    ("backups", "other-restores"): ("get-one-key-back"),
    ("backups", "backup-details"): ("how-it-works metrics"),
    ("certificates", "certificate-repair"): (
        "1-replace-the-ssh-host-key 2-replace-and-revoke-the-members-keys"
        " 3-replace-the-secrets-for-backups 4-replace-both-cas a-member-with-an-old-crl"
        " a-stolen-machine-or-seed"
    ),
    ("certificates", "authorities"): (
        "an-intermediate-ca change-imagegens-own-client change-what-members-check"
        " keep-the-cas-key-in-vault-or-an-hsm leave-layout-shared pkcs11 replace-a-ca"
        " replace-your-own-ca request-the-cas-and-build use-finished-certificates"
        " use-your-own-ca vault"
    ),
    ("certificates", "certificate-details"): ("what-is-created"),
    ("changelog", "older-versions"): ("stores-of-030-or-earlier"),
    ("clients", "client-examples"): ("curl java node other-programs python"),
    ("clients", "authentication"): ("enable-it-on-a-running-cluster imagegens-own-user passwords"),
    ("clients", "certificate-repair"): ("find-rejected-clients"),
    ("clients", "network"): ("names-and-load-balancers"),
    ("concepts", "first-boot"): ("a-plain-example compact-user-data what-plain-members-lack"),
    ("etcd-versions", "install-etcd"): (
        "debian-12-to-debian-13 packages put-etcd-on-the-seed upgrade-packages use-a-release"
        " where-etcd-comes-from"
    ),
    ("etcd-versions", "stopped-changes"): ("downgrade"),
    ("existing-vms", "platforms"): ("use-vms-that-exist"),
    ("getting-started", "production"): ("checklist go-into-production prepare-for-production"),
    ("getting-started", "lab"): ("drills"),
    ("maintenance", "stopped-changes"): (
        "a-changed-data-directory continue-a-run time-limits unsafe-restarts"
        " when-a-member-must-stay"
    ),
    ("maintenance", "automation"): ("a-nightly-check compare-the-members several-clusters-and-ci"),
    ("maintenance", "ssh"): ("etcdctl-through-ssh reach-the-members"),
    ("maintenance", "existing"): ("machines-that-etcd-shares"),
    ("maintenance", "maintenance-details"): ("reclaim-space"),
    ("monitoring", "monitoring-details"): (
        "alerts certificates-of-clients compare-the-data disks-below-mnt-and-media"
        " let-etcd-compare-the-data metrics-of-the-members metrics-without-a-client-certificate"
        " the-dashboard thresholds"
    ),
    ("platforms", "api"): ("if-user-data-is-too-large"),
    ("production", "running-cluster"): (
        "add-the-firewall apply-the-spec extend-the-spec prepare-each-member"
    ),
    ("restore", "other-restores"): (
        "an-unknown-cluster choose-a-procedure clients get-a-prefix-back get-one-key-back"
        " go-back if-the-restore-is-interrupted kubernetes lost-members new-machines patroni"
        " terraform where-the-old-data-is"
    ),
    ("terraform", "sites"): ("provisioners"),
    ("upgrade-imagegen", "older-versions"): (
        "from-010 from-020-or-earlier from-030-or-earlier from-040-or-earlier"
        " from-050-or-earlier from-060-or-earlier from-070-or-earlier from-080-or-earlier"
        " from-090-or-earlier members-on-incus-or-lxd mounts-on-debian-12"
        " stores-of-030-or-earlier"
    ),
}
#: The sections with another heading. If a text is gone, this has the nearest section.
_RENAMED = {
    ("backups", "members-without-a-package-source"): ("backup-storage", "repositories"),
    ("backups", "restore"): ("restore", "get-a-backup"),
    ("benchmarks", "import-times"): ("design", "libraries"),
    ("certificates", "automatic-renewal"): ("automatic-renewal", ""),
    ("certificates", "the-secrets-for-backups"): (
        "certificate-repair",
        "3-replace-the-secrets-for-backups",
    ),
    ("change-settings", "packages-users-and-files"): (
        "maintenance-details",
        "settings-that-need-more-steps",
    ),
    ("changelog", "added"): ("changelog", ""),
    ("changelog", "added-1"): ("changelog", ""),
    ("changelog", "changed"): ("changelog", ""),
    ("changelog", "changed-1"): ("changelog", ""),
    ("changelog", "fixed"): ("changelog", ""),
    ("changelog", "fixed-1"): ("changelog", ""),
    ("changelog", "security"): ("changelog", ""),
    ("changelog", "upgrade-steps"): ("upgrade-imagegen", ""),
    ("changelog", "upgrading-from-010"): ("older-versions", "from-010"),
    ("changelog", "upgrading-from-020"): ("older-versions", "from-020-or-earlier"),
    ("clients", "authentication"): ("authentication", ""),
    ("clients", "examples"): ("client-examples", ""),
    ("clients", "later"): ("clients", "after-a-change"),
    ("concepts", "first-boot"): ("first-boot", ""),
    ("etcd-versions", "if-the-script-stops"): ("stopped-changes", "if-an-upgrade-stops"),
    ("etcd-versions", "what-the-script-does"): ("install-etcd", "what-an-upgrade-does"),
    ("existing-vms", "steps"): ("platforms", "use-vms-that-exist"),
    ("existing-vms", "what-the-seed-replaces"): ("platforms", "use-vms-that-exist"),
    ("getting-started", "correct-a-mistake"): ("getting-started", "start-over"),
    ("getting-started", "lab"): ("lab", ""),
    ("getting-started", "or-try-it-in-the-lab"): ("lab", ""),
    ("kubernetes", "restore-a-snapshot"): ("other-restores", "kubernetes"),
    ("kubernetes", "what-is-tested"): ("tested", "kubernetes"),
    ("lab", "lab"): ("lab", ""),
    ("lab", "network"): ("lab", ""),
    ("lab", "requirements"): ("lab", ""),
    ("lost-workstation", "5-change-the-clients-passwords"): (
        "lost-workstation",
        "5-change-etcds-passwords",
    ),
    ("maintenance", "by-hand"): ("by-hand", "run-a-script"),
    ("maintenance", "if-a-command-refuses-or-stops"): ("stopped-changes", ""),
    ("maintenance", "retire-a-cluster"): ("retire", ""),
    ("maintenance", "run-the-scripts"): ("by-hand", ""),
    ("maintenance", "with-ssh"): ("ssh", "changes-over-ssh"),
    ("network", "name-servers-and-time"): ("network", "clocks"),
    ("packer", "attach-the-seed"): ("packer", "create-the-members"),
    ("packer", "what-is-tested"): ("tested", "golden-images"),
    ("patroni", "restore-etcd"): ("other-restores", "patroni"),
    ("patroni", "what-was-tested"): ("tested", "patroni"),
    ("platforms", "golden-images"): ("packer", ""),
    ("platforms", "how-targets-are-booted"): ("tested", "targets"),
    ("platforms", "your-own-machine"): ("getting-started", "requirements"),
    ("production", "a-running-cluster"): ("running-cluster", ""),
    ("recovery", "one-machine-is-lost"): ("maintenance", "replace-a-lost-machine"),
    ("recovery", "restore-a-snapshot"): ("restore", ""),
    ("restore", "restore-in-place"): ("restore", "restore-the-data"),
    ("restore", "running-machines"): ("restore", "restore-the-data"),
    ("restore", "what-changes"): ("other-restores", "details-of-a-restore-in-place"),
    ("scripts", "with-ssh"): ("ssh", "changes-over-ssh"),
    ("seeds", "later-seeds"): ("seeds", "how-a-member-protects-itself"),
    ("terraform", "what-was-tested"): ("tested", "terraform"),
    ("tested", "import-times"): ("design", "libraries"),
    ("upgrades", "packages"): ("install-etcd", "upgrade-packages"),
}
#: The present place of each former section.
MOVED_SECTIONS = _RENAMED | {
    (old, anchor): (new, anchor)
    for (old, new), anchors in _MOVED.items()
    for anchor in anchors.split()
}
