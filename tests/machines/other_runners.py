"""The boots that have runners of their own. Call these directly to select among their parts."""

from .selection import Program

SCENARIOS = [
    Program("platforms", commands=["tests.machines.platforms --report out/boot/platforms.json"]),
    Program("openstack", commands=["tests.machines.openstack --report out/boot/openstack.json"]),
    Program("lab-up", commands=["tests.lab --members 1"]),
    Program(
        "lab",
        commands=[
            "tests.lab.getting_started",
            "tests.lab power-cut lose-disk --reboot",
            "tests.lab --members 1 --http expire",
            "tests.lab --members 1 --packages --as-nobody",
        ],
    ),
]
