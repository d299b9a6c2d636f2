"""Give the members of a spec certificates from the operator's own CA, in layouts with one CA."""

from pathlib import Path
from typing import Any

from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa

CA = {"certificate": "ca.pem", "key": "ca-key.pem"}


def name_files(name: str) -> dict[str, str]:
    return {"certificate": f"{name}.pem", "key": f"{name}-key.pem"}


class OwnCertificates:
    """Writes the files beside a spec, and sets the spec's section `pki`."""

    def __init__(self, folder: Path, spec: dict[str, Any]) -> None:
        self.ca, self.spec = BroughtCa(folder), spec

    def share(self, common_name: str, *, keeps_key: bool = False) -> None:
        """Use layout `shared`."""
        self._issue("shared", self.spec["members"], common_name, keeps_key)
        imports = {"ca": CA, "shared": name_files("shared")}
        self.spec["pki"] = {"layout": "shared", "allow_shared_key": True, "imports": imports}

    def issue_each(self, common_name: str = "", *, keeps_key: bool = False) -> None:
        """Use layout `lab`. Without a common name, each member has its own."""
        members = {}
        for member in self.spec["members"]:
            self._issue(member["name"], [member], common_name, keeps_key)
            members[member["name"]] = {"server": name_files(member["name"])}
        self.spec["pki"] = {"layout": "lab", "imports": {"ca": CA, "members": members}}

    def let_imagegen_sign(self) -> None:
        """Use layout `lab`, with the cluster's name as the common name."""
        self.spec["pki"] = {"layout": "lab", "imports": {"ca": CA}}

    def _issue(self, name: str, members: list[dict], common_name: str, keeps_key: bool) -> None:
        self.ca.issue(
            name,
            usages=(SERVER, CLIENT),
            names=["localhost", *(member["name"] for member in members)],
            addresses=["127.0.0.1", "::1", *(member["address"] for member in members)],
            common_name=common_name,
            keeps_key=keeps_key,
        )
