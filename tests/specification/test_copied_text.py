"""Test specs that were changed by copying them, and files in other formats."""

import json
import shlex
import subprocess

import pytest

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.specification.read import parse_spec
from tests.specification.specs import PLAIN, Fault, assert_reported

NO_BREAK_SPACE, IDEOGRAPHIC_SPACE, ZERO_WIDTH_SPACE = "\u00a0", "\u3000", "\u200b"

FAULTS = {
    "fence before the spec": Fault(
        f"```yaml\n{PLAIN}```\n", ("c.yaml:1:1: ", "Markdown code fence")
    ),
    "fence after the spec": Fault(f"{PLAIN}```\n", ("c.yaml:6:1: ", "Markdown code fence")),
    "text before the fence": Fault(f"cluster.yaml:\n~~~\n{PLAIN}~~~\n", ("c.yaml:2:1: ", "fence")),
    "no-break space after a key": Fault(
        PLAIN.replace("cluster: c", f"cluster:{NO_BREAK_SPACE}c"),
        ("c.yaml:1:9: ", "U+00A0 (no-break space)", "normal space"),
    ),
    "no-break space on the last line": Fault(
        f"{PLAIN}token:{NO_BREAK_SPACE}x\n", ("c.yaml:6:7: ", "U+00A0 (no-break space)")
    ),
    "no-break space on the only line": Fault(
        f"cluster:{NO_BREAK_SPACE}c", ("c.yaml:1:9: ", "U+00A0 (no-break space)")
    ),
    "no-break space in braces": Fault(
        PLAIN.replace("name: a", f"name:{NO_BREAK_SPACE}a"),
        ("c.yaml:3:6: ", "U+00A0 (no-break space)"),
    ),
    "indentation with wide spaces": Fault(
        PLAIN.replace("  - {name: b", f"{2 * IDEOGRAPHIC_SPACE}- {{name: b"),
        ("c.yaml:4:1: ", "U+3000 (ideographic space)"),
    ),
    "invisible character in a key": Fault(
        f"{ZERO_WIDTH_SPACE}{PLAIN}", ("c.yaml:1:1: ", "U+200B (zero width space)", "delete it")
    ),
    "dash of a word processor": Fault(
        PLAIN.replace("- {name: b", "\u2013 {name: b"), ("c.yaml:4:3: ", "U+2013 (en dash)")
    ),
    "quote of a word processor": Fault(
        PLAIN.replace("cluster: c", 'cluster: "c\u201d'), ("c.yaml:1:12: ", 'a plain `"`')
    ),
    "full-width colon": Fault(
        PLAIN.replace("cluster: c", "cluster\uff1ac"), ("c.yaml:1:8: ", "a plain `: `")
    ),
    "web page": Fault("<!DOCTYPE html>\n<html>a: b</html>\n", ("HTML", "download the raw file")),
    "inventory": Fault("[etcd]\na ansible_host=10.0.0.1\n", ("INI", "imagegen init")),
    "certificate": Fault("-----BEGIN CERTIFICATE-----\nAA\n", ("certificate", "pki.imports")),
    "PuTTY key": Fault("PuTTY-User-Key-File-3: a\nPublic: 1\nAA\n", ("key", "pki.imports")),
    "answer from Vault": Fault('{"request_id": "a", "data": {}}', ("key", "pki.imports")),
    "quoted mail": Fault("> cluster: c\n> members: []\n", ("quoted", "delete the >")),
    "diff": Fault(PLAIN.replace("\n", "\n+").join(("+", "")), ("is a diff", "delete the +")),
    "line numbers": Fault(f"  1  {PLAIN}".replace("members", "  2  members"), ("line numbers",)),
    "terminal": Fault(f"me@pc:~$ cat cluster.yaml\n{PLAIN}", ("from a terminal",)),
    "colour of a terminal": Fault(f"{PLAIN}\x1b[0m", ("c.yaml:6:1: ", "U+001B", "delete it")),
    "letter of another alphabet": Fault(
        PLAIN.replace("name: a", "n\u0430me: a"), ("cyrillic small letter a", "did you mean name")
    ),
    "invisible character in a value": Fault(
        PLAIN.replace("cluster: c", "cluster: ab\u200bc"), ("cluster: ", "write abc")
    ),
    "merge conflict": Fault(f"<<<<<<< HEAD\n{PLAIN}=======\n", ("merge conflicts",)),
    "Git LFS": Fault("version https://git-lfs.github.com/spec/v1\noid a\n", ("git lfs pull",)),
    "SOPS": Fault(
        "cluster: ENC[AES256_GCM,data:x]\nsops:\n  version: 3\n", ("sops --decrypt c.yaml",)
    ),
    "Ansible Vault": Fault("$ANSIBLE_VAULT;1.1;AES256\n61\n", ("ansible-vault view c.yaml",)),
    "Terraform": Fault('resource "a" "b" {\n  c = 1\n}\n', ("is Terraform",)),
    "inventory in YAML": Fault("etcd:\n  hosts:\n    a: {}\n", ("an Ansible inventory",)),
    "Kubernetes manifest": Fault("apiVersion: v1\nkind: Secret\n", ("is a Kubernetes manifest",)),
    "etcd's configuration": Fault("name: a\ndata-dir: /x\n", ("is etcd's own",)),
    "Jinja template": Fault(
        PLAIN.replace("cluster: c", "cluster: {{ name }}"), ("cluster: ", "placeholder")
    ),
    "template for envsubst": Fault(
        PLAIN.replace("10.0.0.1}", '"${ADDRESS}"}'), ("members[0].address: ", "placeholder")
    ),
    "environment": Fault("# etcd\nETCD_NAME=a\nETCD_DATA_DIR=/x\n", ("etcd.settings",)),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_unusual_characters_in_texts_are_kept():
    comment = f"# K\u00f6ln \u2013{NO_BREAK_SPACE}Bonn\n"
    text = (
        f"{comment}{PLAIN}extra_user_data:\n  final_message: |\n    ```\n    a:{NO_BREAK_SPACE}b\n"
    )
    spec, _ = parse_spec(text, source="c.yaml")
    assert spec.extra_user_data == {"final_message": f"```\na:{NO_BREAK_SPACE}b\n"}
    # They are not reported as the cause of another mistake.
    with pytest.raises(ProblemsError) as caught:
        parse_spec(f"{text}clients: [x\n", source="c.yaml")
    assert "bracket" in str(caught.value)


def test_toml_is_converted_by_the_suggested_command(tmp_path):
    path = tmp_path / "my cluster.toml"
    path.write_text('cluster = "c"\n[[members]]\nname = "a"\naddress = "10.0.0.1"\n')
    with pytest.raises(ProblemsError) as caught:
        parse_spec(path.read_text(), source=str(path))
    [problem] = caught.value.problems
    command = problem.hint.partition(": ")[2]
    assert shlex.quote(str(path)) in command
    subprocess.run(command, shell=True, check=True, cwd=tmp_path)
    converted = (tmp_path / "cluster.json").read_text()
    assert parse_spec(converted, source="cluster.json")[0].members[0].name == "a"
    assert json.loads(converted)["cluster"] == "c"


@pytest.mark.parametrize(
    "text",
    ["name,address\na,10.0.0.1\nb,10.0.0.2\n", "127.0.0.1 localhost\n10.0.0.1 a\n10.0.0.2 b"],
)
def test_a_list_of_machines_is_converted(text):
    """The hint contains the members of a CSV file, or of /etc/hosts, in YAML."""
    with pytest.raises(ImagegenError, match="is a list of machines") as caught:
        parse_spec(text, source="machines.csv")
    spec, _ = parse_spec(caught.value.problems[0].hint.partition("\n")[2], source="c.yaml")
    assert [(m.name, str(m.address)) for m in spec.members] == [
        ("a", "10.0.0.1"),
        ("b", "10.0.0.2"),
    ]
