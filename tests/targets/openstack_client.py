"""A stand-in for the client `openstack`, whose cloud is the file cloud.json.

The suite `boot-openstack` runs the same scripts with the real client and services.
"""

import argparse
import json
import os
import sys
from pathlib import Path

STATE = Path("cloud.json")
_OPTIONS = (
    "name status column network fixed-ip security-group device-id file port property format"
    " image flavor user-data block-device disk-format container-format server-group tag"
)


def select(items, options):
    """Return the IDs of the items that a command `list` shows."""
    wanted = {key: getattr(options, key) for key in ("status", "network", "fixed_ip", "device_id")}
    wanted |= {"security_group": options.security_group, "tag": options.tag}
    wanted["name"] = (options.name or "").strip("^$")
    return [
        key
        for key, item in items.items()
        if all(item[field] == value for field, value in wanted.items() if value)
    ]


def create(cloud, kind, name, options):
    cloud["count"] += 1
    key, item = f"{kind}{cloud['count']}", {"name": name}
    if kind == "port":
        item |= {field: getattr(options, field) for field in ("network", "fixed_ip")}
        item |= {"security_group": options.security_group, "device_id": "", "admin_state_up": True}
    elif kind == "image":
        item["tag"] = options.tag
        item["content"] = Path(options.file).read_bytes().hex()
    else:
        cloud["port"][options.port]["device_id"] = key
        item |= {"status": "ACTIVE", "OS-SRV-USG:launched_at": "2027-01-01"}
        item["properties"] = str(dict([options.property.split("=")]))
        item["server_groups"] = str([options.server_group] if options.server_group else [])
    cloud[kind][key] = item
    return key


def run(cloud, words, options):
    match words:
        case ["security", "group", "show", name]:
            print(name)
        case [kind, "list"]:
            print(*select(cloud[kind], options), sep="\n")
        case [kind, "show", key]:
            print(cloud[kind][key][options.column])
        case [kind, "create", name]:
            print(create(cloud, kind, name, options))
        case [kind, "delete", key]:
            del cloud[kind][key]
        case ["port", "set", key]:
            cloud["port"][key]["security_group"] = options.security_group
        case ["server", "set", key]:
            cloud["server"][key]["name"] = options.name
        case ["server", "stop" | "shelve" as verb, key]:
            cloud["server"][key]["status"] = {"stop": "SHUTOFF", "shelve": "SHELVED"}[verb]
        case ["server", "remove", "port", _, key]:
            cloud["port"][key]["device_id"] = ""
        case _:
            sys.exit(f"unknown command: {words}")


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("words", nargs="*")
    for option in _OPTIONS.split():
        parser.add_argument(f"--{option}")
    for flag in ("private", "wait", "no-security-group"):
        parser.add_argument(f"--{flag}", action="store_true")
    options = parser.parse_intermixed_args()
    if " ".join(options.words[:2]) == os.environ.get("FAILING"):
        sys.exit("403 Forbidden")
    cloud = json.loads(STATE.read_text())
    run(cloud, options.words, options)
    STATE.write_text(json.dumps(cloud))
    if " ".join(options.words[:2]) == os.environ.get("UNANSWERED"):
        sys.exit("Read timed out")


if __name__ == "__main__":
    main()
