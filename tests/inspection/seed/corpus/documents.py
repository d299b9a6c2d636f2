"""Sound and broken documents of seeds, with one table for each kind of variant."""

import base64
import gzip
import json
from collections.abc import Callable, Iterable

CONFIG = b"#cloud-config\nhostname: etcd-1\npackages: [chrony]\nruncmd: [[id]]\n"
SCRIPT = b"#!/bin/sh\ntrue\n"
MAC = "52:54:00:ab:cd:ef"

META_DATA = {
    "usual": b"instance-id: i-1\nlocal-hostname: etcd-1\n",
    "empty": b"",
    "only a comment": b"# nothing\n",
    "JSON": b'{"instance-id": "i-1", "local-hostname": "etcd-1"}\n',
    "without an instance-id": b"local-hostname: etcd-1\n",
    "number as instance-id": b"instance-id: 12\n",
    "null as instance-id": b"instance-id:\n",
    "list as instance-id": b"instance-id: [a]\n",
    "date as instance-id": b"instance-id: 2026-12-01\n",
    "slash in instance-id": b"instance-id: a/b\n",
    "number as name": b"instance-id: i\nlocal-hostname: 12\n",
    "zero as name": b"instance-id: i\nlocal-hostname: 0\n",
    "yes as name": b"instance-id: i\nlocal-hostname: yes\n",
    "no as name": b"instance-id: i\nlocal-hostname: no\n",
    "null as name": b"instance-id: i\nlocal-hostname:\n",
    "list as name": b"instance-id: i\nlocal-hostname: [a]\n",
    "mapping as name": b"instance-id: i\nlocal-hostname: {a: b}\n",
    "date as name": b"instance-id: i\nlocal-hostname: 2026-12-01\n",
    "version as name": b"instance-id: i\nlocal-hostname: 1.10\n",
    "address as name": b"instance-id: i\nlocal-hostname: 10.0.0.1\n",
    "quoted number as name": b"instance-id: i\nlocal-hostname: '12'\n",
    "full name": b"instance-id: i\nlocal-hostname: etcd-1.lab.example\n",
    "a network": b"instance-id: i\nnetwork: {version: 2, ethernets: {eth0: {dhcp4: true}}}\n",
    "dsmode disabled": b"instance-id: i\ndsmode: disabled\n",
    "dsmode local": b"instance-id: i\ndsmode: local\n",
    "dsmode net": b"instance-id: i\ndsmode: net\n",
    "dsmode pass": b"instance-id: i\ndsmode: pass\n",
    "dsmode unknown": b"instance-id: i\ndsmode: Disabled\n",
    "dsmode list": b"instance-id: i\ndsmode: [disabled]\n",
    "dsmode null": b"instance-id: i\ndsmode:\n",
    "seedfrom a URL": b"instance-id: i\nseedfrom: http://10.0.0.1/\n",
    "seedfrom ftp": b"instance-id: i\nseedfrom: ftp://10.0.0.1/\n",
    "seedfrom a folder": b"instance-id: i\nseedfrom: /srv/seed/\n",
    "seedfrom a word": b"instance-id: i\nseedfrom: elsewhere\n",
    "seedfrom empty": b"instance-id: i\nseedfrom: ''\n",
    "seedfrom null": b"instance-id: i\nseedfrom:\n",
    "seedfrom a list": b"instance-id: i\nseedfrom: [http://10.0.0.1/]\n",
    "keys as text": b"instance-id: i\npublic-keys: ssh-ed25519 AAAA a\n",
    "keys as list": b"instance-id: i\npublic-keys: [ssh-ed25519 AAAA a]\n",
    "keys as mapping": b"instance-id: i\npublic-keys: {a: ssh-ed25519 AAAA a}\n",
    "keys as number": b"instance-id: i\npublic-keys: 12\n",
    "placement as text": b"instance-id: i\nplacement: rack-1\n",
    "placement beside a zone": b"instance-id: i\nplacement: rack-1\navailability-zone: a\n",
    "placement as mapping": b"instance-id: i\nplacement: {availability-zone: a}\n",
    "region as number": b"instance-id: i\nregion: 12\n",
    "cloud-name as number": b"instance-id: i\ncloud-name: 12\n",
    "cloud-name": b"instance-id: i\ncloud-name: aws\nregion: us-east-1\n",
    "launch-index": b"instance-id: i\nlaunch-index: 1\n",
    "launch-index as text": b"instance-id: i\nlaunch-index: a\n",
    "interfaces": b"instance-id: i\nnetwork-interfaces: |\n  auto eth0\n  iface eth0 inet dhcp\n",
    "interfaces null": b"instance-id: i\nnetwork-interfaces:\n",
    "interfaces as list": b"instance-id: i\nnetwork-interfaces: [eth0]\n",
    "keys misspelt": b"instance_id: i\nlocal_hostname: 12\nhostname: 12\n",
    "a list": b"- instance-id\n",
    "a word": b"i-1\n",
    "key=value": b"instance-id=i-1\nlocal-hostname=etcd-1\n",
    "a tab": b"instance-id:\ti\n",
    "an indent of tabs": b"instance-id: i\na:\n\tb: c\n",
    "wrong indent": b"instance-id: i\n local-hostname: a\n",
    "two documents": b"instance-id: i\n---\nlocal-hostname: a\n",
    "a document's start": b"---\ninstance-id: i\n",
    "not UTF-8": b"instance-id: i\nlocal-hostname: caf\xe9\n",
    "UTF-8": "instance-id: i\nlocal-hostname: café\n".encode(),
    "UTF-16": "instance-id: i\n".encode("utf-16"),
    "a byte order mark": b"\xef\xbb\xbfinstance-id: i\n",
    "lines of Windows": b"instance-id: i\r\nlocal-hostname: a\r\n",
    "a control character": b"instance-id: i\x07\n",
    "a NUL": b"instance-id: i\0\n",
    "a tag": b"instance-id: !vault i\n",
    "a python tag": b"instance-id: !!python/name:os.system i\n",
    "a key twice": b"instance-id: i\ninstance-id: j\n",
    "user-data's header": b"#cloud-config\ninstance-id: i\n",
    "a wrong colon": b"instance-id: a: b\n",
    "an unhashable key": b"{[a]: b}\n",
    "a number that is none": b"instance-id: !!int a\n",
    "a date that is none": b"instance-id: 2026-13-45\n",
    "compressed": gzip.compress(b"instance-id: i\n", mtime=0),
}  # fmt: skip

_CARD = "auto eth0\niface eth0 inet "
INTERFACES = {
    "static": f"{_CARD}static\n address 10.0.0.5\n netmask 255.255.255.0\n gateway 10.0.0.1\n",
    "static without an address": f"{_CARD}static\n",
    "an address that is none": f"{_CARD}static\n address 10.0.0.500\n",
    "two blanks": f"{_CARD}static\n address  10.0.0.5/24\n",
    "a tab": f"{_CARD}dhcp\n\tmtu 1400\n",
    "IPv6": "iface eth0 inet6 static\n address 2001:db8::5\n netmask 64\n",
    "nothing known": "hello world\n",
    "nothing": "",
    "loopback alone": "auto lo\niface lo inet loopback\n",
    "no method": "auto eth0\niface eth0\n",
    "no stanza": "auto eth0\n",
    "described twice": "iface eth0 inet dhcp\niface eth0 inet6 dhcp\n",
    "an option before": "mtu 1400\niface eth0 inet dhcp\n",
    "a command before": "up true\niface eth0 inet dhcp\n",
    "an option without a value": f"{_CARD}dhcp\n mtu\n",
    "unknown options": f"{_CARD}dhcp\n wpa-ssid home\n",
    "a bridge": "iface br0 inet dhcp\n bridge_ports eth0\n bridge_hw MAC 52:54:00:00:00:01\n",
    "a bond": "iface bond0 inet dhcp\n bond-slaves eth0 eth1\n bond-mode\n",
    "sources": f"source /etc/network/interfaces.d/*\n{_CARD}dhcp\n",
}
META_DATA |= {
    f"interfaces: {name}": json.dumps({"instance-id": "i", "network-interfaces": text}).encode()
    for name, text in INTERFACES.items()
}

# The text after the header of a cloud-config.
YAML = {
    "usual": b"hostname: a\n",
    "nothing": b"",
    "only a comment": b"# nothing\n",
    "null": b"null\n",
    "an empty mapping": b"{}\n",
    "a list": b"- a\n",
    "a word": b"hello\n",
    "a number": b"12\n",
    "false": b"false\n",
    "JSON": b'{"hostname": "a"}\n',
    "a tab before a list": b"packages:\t[chrony]\n",
    "a tab before a word": b"hostname:\ta\n",
    "a tab after a word": b"hostname: a\t\n",
    "a tab before a comment": b"hostname: a\t# b\n",
    "a tab in quotes": b'hostname: "a\tb"\n',
    "an indent of tabs": b"a:\n\tb: c\n",
    "a tab after a hyphen": b"packages:\n-\tchrony\n",
    "a tab on an empty line": b"hostname: a\n\t\nfqdn: a.b\n",
    "a tab within a block": b"write_files:\n- path: /a\n  content: |\n    a\n    \tb\n",
    "a tab in brackets": b"packages: [a,\tb]\n",
    "a tab before an end": b"packages: [a\t]\n",
    "wrong indent": b"a:\n  b: 1\n c: 2\n",
    "a wrong colon": b"runcmd:\n- echo a: b: c\n",
    "a colon in a command": b"runcmd:\n- echo a: b\n",
    "an at sign": b"a: @b\n",
    "a backquote": b"a: `b`\n",
    "a percent": b"a: %b\n",
    "an exclamation mark": b"a: !b\n",
    "a star": b"a: *b\n",
    "an anchor": b"a: &b 1\nc: *b\n",
    "a merge": b"a: &b {c: 1}\nd: {<<: *b}\n",
    "braces": b"hostname: {{ name }}\n",
    "an open quote": b"a: 'b\n",
    "an open bracket": b"a: [b\n",
    "two documents": b"a: 1\n---\nb: 2\n",
    "a document's start": b"---\nhostname: a\n",
    "a document's end": b"hostname: a\n...\n",
    "a directive": b"%YAML 1.1\n---\nhostname: a\n",
    "a directive of 1.2": b"%YAML 1.2\n---\nhostname: a\n",
    "a directive of 2.0": b"%YAML 2.0\n---\nhostname: a\n",
    "a key twice": b"a: 1\na: 2\n",
    "a key without a value": b"runcmd:\n",
    "a line without a colon": b"hostname: a\nb\n",
    "a number as key": b"12: a\n",
    "a list as key": b"? [a]\n: b\n",
    "lines of Windows": b"hostname: a\r\nfqdn: a.b\r\n",
    "lines of old Macs": b"hostname: a\rfqdn: a.b\r",
    "a control character": b"a: \x07\n",
    "a delete character": b"a: \x7f\n",
    "an escape of a terminal": b"a: \x1b[1m\n",
    "a NUL at the end": b"hostname: a\n\0\0",
    "a form feed": b"hostname: a\n\x0c\n",
    "a next line": "hostname: a\x85fqdn: b\n".encode(),
    "a separator of lines": "hostname: a\u2028fqdn: b\n".encode(),
    "a hard space": "hostname:\u00a0a\n".encode(),
    "typographic quotes": "hostname: \u201ca\u201d\n".encode(),
    "a byte order mark within": "a: 1\n\ufeffb: 2\n".encode(),
    "a smiley": "a: \U0001f600\n".encode(),
    "a surrogate": b"a: \xed\xa0\x80\n",
    "Latin-1": b"hostname: caf\xe9\n",
    "a python tag": b"a: !!python/object/apply:os.system [id]\n",
    "an int that is none": b"a: !!int b\n",
    "an empty int": b"a: !!int ''\n",
    "a float that is none": b"a: !!float b\n",
    "a bool that is none": b"a: !!bool b\n",
    "a timestamp that is none": b"a: 2026-13-45\n",
    "a time of day beyond a day": b"a: 2026-12-01 25:00:00\n",
    "binary that is none": b"a: !!binary '*'\n",
    "an underscore as number": b"a: 0x_\n",
    "octal of today": b"a: 0o600\n",
    "base 60": b"a: 1:2:3\n",
    "a set": b"a: !!set {b, c}\n",
    "an ordered map": b"a: !!omap [b: 1]\n",
    "a value without a space": b"a:b\n",
    "a long key": b"a" * 1100 + b": 1\n",
    "a question mark": b"a: ?b\n",
    "a hyphen": b"a: -b\n",
    "a comma first": b"a: ,b\n",
    "a block with a wrong indent": b"a: |\n    b\n  c\n",
    "a block of a chosen indent": b"a: |2\n    b\n",
    "a quoted line too far left": b"a:\n  b: 'c\nd'\n",
    "a comment without a space": b"a: b#c\n",
    "an escape that is none": b'a: "\\d"\n',
    "an escape": b'a: "\\x41"\n',
    "a bracket too many": b"a: [b]]\n",
    "a comma too many": b"a: [b,,c]\n",
    "a value on the next line": b"a:\nb\n",
    "a key in a list": b"- a: 1\nb: 2\n",
}  # fmt: skip


def plain_user_data() -> Iterable[tuple[str, bytes]]:
    """Yield user-data without parts, with various headers and encodings."""
    for name, text in YAML.items():
        yield f"YAML: {name}", b"#cloud-config\n" + text
    headers = (
        b"#cloud-config", b"#Cloud-Config", b"# cloud-config", b"#cloud-config ", b"#cloud-config x",
        b"#cloud-configuration", b" #cloud-config", b"\n\n#cloud-config", b"\t#cloud-config",
        b"# comment\n#cloud-config", b"---\n#cloud-config", b"\xef\xbb\xbf#cloud-config",
        b"\xc2\xa0#cloud-config", b"\0#cloud-config", b"#cloud_config", b"#cloudconfig", b"cloud-config",
        b"##cloud-config", b"#cloud-config\r", b"#!/bin/sh\n#cloud-config", b"", b"#",
        b"#cloud-boothook", b"#part-handler", b"#cloud-config-jsonp", b"#cloud-config-archive",
        b"#include", b"#include-once", b"## template: jinja", b"##template: jinja", b"##template:jinja",
        b"## template:jinja", b"## Template: Jinja", b"## template: basic", b"#upstart-job",
        b"#cloud-boothook\n#!/bin/sh", b"#cloud-config-file", b"{% raw %}#cloud-config", b"//cloud-config",
    )  # fmt: skip
    for header in headers:
        yield f"header: {header!r}", header + b"\nhostname: a\n"
    yield "empty", b""
    yield "blank", b" \n\n"
    yield "a script", SCRIPT
    yield "a script of Windows", b"#!/bin/sh\r\ntrue\r\n"
    yield "a script with a space", b"#! /bin/sh\ntrue\n"
    yield "a script after a blank line", b"\n#!/bin/sh\ntrue\n"
    yield "a script without an interpreter", b"echo a\n"
    yield "a script in Latin-1", b"#!/bin/sh\necho \xe9\n"
    yield "a boot hook", b"#cloud-boothook\n#!/bin/sh\ntrue\n"
    encodings: dict[str, Callable[[bytes], bytes]] = {
        "gzip": lambda data: gzip.compress(data, mtime=0),
        "gzip twice": lambda data: gzip.compress(gzip.compress(data, mtime=0), mtime=0),
        "gzip cut short": lambda data: gzip.compress(data, mtime=0)[:-6],
        "gzip with more behind it": lambda data: gzip.compress(data, mtime=0) + b"more",
        "gzip and zeros": lambda data: gzip.compress(data, mtime=0) + bytes(16),
        "two of gzip": lambda data: (
            gzip.compress(data[:14], mtime=0) + gzip.compress(data[14:], mtime=0)
        ),
        "base64": base64.b64encode,
        "base64 of gzip": lambda data: base64.b64encode(gzip.compress(data, mtime=0)),
        "UTF-16": lambda data: data.decode().encode("utf-16"),
        "UTF-16 without a mark": lambda data: data.decode().encode("utf-16-le"),
    }
    for name, encode in encodings.items():
        yield f"encoding: {name}", encode(CONFIG)


def mime(
    *parts: bytes, head: bytes = b"", boundary: bytes = b"b", end: bytes = b"--b--\n"
) -> bytes:
    """Build a multi-part document from parts with headers."""
    head = head or b'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="%s"\n\n' % boundary
    return head + b"".join(b"--b\n" + part + b"\n" for part in parts) + end


def part(content: bytes = CONFIG, kind: bytes = b"text/cloud-config", more: bytes = b"") -> bytes:
    """Build one part with headers."""
    return (b"Content-Type: " + kind + b"\n" if kind else b"") + more + b"\n" + content


def multi_part_user_data() -> Iterable[tuple[str, bytes]]:
    """Yield multi-part user-data."""
    broken = b"#cloud-config\na:\tb\n"
    yield "one part", mime(part())
    yield "two parts", mime(part(), part(SCRIPT, b"text/x-shellscript"))
    yield "a broken part", mime(part(broken), part(SCRIPT, b"text/x-shellscript"))
    yield "all parts broken", mime(part(broken), part(b"a", b"text/plain"))
    yield "no parts", mime()
    yield "no end", mime(part(), end=b"")
    yield "another boundary", mime(part(), boundary=b"c")
    yield "no boundary", mime(part(), head=b"MIME-Version: 1.0\nContent-Type: multipart/mixed\n\n")
    yield "no type", mime(part(), head=b"MIME-Version: 1.0\n\n")
    yield "no version", mime(part(), head=b'Content-Type: multipart/mixed; boundary="b"\n\n')
    yield "version last", mime(
        part(), head=b'Content-Type: multipart/mixed; boundary="b"\nMIME-Version: 1.0\n\n'
    )  # fmt: skip
    yield "a From line", b"From nobody Mon Jan  1 00:00:00 2026\n" + mime(part())
    yield "a blank line first", b"\n" + mime(part())
    yield "a comment first", b"# comment\n" + mime(part())
    yield "lines of Windows", mime(part()).replace(b"\n", b"\r\n")
    yield "compressed", gzip.compress(mime(part()), mtime=0)
    yield "Latin-1", mime(part(b"#cloud-config\na: \xe9\n"))
    yield "a single message", b"MIME-Version: 1.0\nContent-Type: text/cloud-config\n\n" + CONFIG
    yield "a single message of no type", b"MIME-Version: 1.0\n\n" + CONFIG
    yield "MIME-Version within", b"#cloud-config\nruncmd: ['echo MIME-Version: 1.0']\n"
    yield "MIME-Version in a comment", b"#cloud-config\n# mime-version: 1.0\nhostname: a\n"
    yield "MIME-Version in a script", b"#!/bin/sh\necho 'MIME-Version: 1.0'\n"
    yield (
        "MIME-Version far behind",
        b"#cloud-config\nhostname: a\n#" + b"x" * 5000 + b"\n# mime-version: 1\n",
    )
    yield "nested", mime(part(mime(part()), b'multipart/mixed; boundary="c"'))
    inner = mime(part()).replace(b"--b", b"--c").replace(b'"b"', b'"c"')
    yield "nested well", mime(inner)
    yield "a part's boundary indented", mime(part()).replace(b"\n--b\n", b"\n --b\n")
    for kind in (
        b"text/cloud-config", b"text/plain", b"text/x-shellscript", b"text/x-not-multipart", b"",
        b"text/cloud-boothook", b"text/part-handler", b"text/jinja2", b"text/cloud-config-jsonp",
        b"text/cloud-config-archive", b"text/x-include-url", b"application/octet-stream",
        b"application/x-yaml", b"text/yaml", b"Text/Cloud-Config", b"text/cloud-config; charset=utf-8",
        b'text/cloud-config; charset="us-ascii"', b"text/cloud-config; charset=latin-1",
        b"text/x-shellscript-per-boot", b"text/x-shellscript-per-instance", b"text/x-shellscript-per-once",
        b"cloud-config", b"text/html", b"application/gzip", b"text/upstart-job", b"image/png",
    ):  # fmt: skip
        yield f"type: {kind.decode()}, a config", mime(part(kind=kind))
        yield f"type: {kind.decode()}, a script", mime(part(SCRIPT, kind))
    yield "type: text/plain, no header", mime(part(b"hostname: a\n", b"text/plain"))
    yield "type: text/cloud-config, no header", mime(part(b"hostname: a\n"))
    packed = base64.encodebytes(CONFIG)
    for encoding, content in (
        (b"base64", packed), (b"base64", CONFIG), (b"Base64", packed), (b"7bit", CONFIG),
        (b"8bit", "#cloud-config\na: é\n".encode()), (b"quoted-printable", b"#cloud-config\na: =C3=A9\n"),
        (b"quoted-printable", CONFIG), (b"x-uuencode", CONFIG), (b"unknown", CONFIG), (b"binary", CONFIG),
        (b"base64", packed[:-4] + b"\n"),
    ):  # fmt: skip
        header = b"Content-Transfer-Encoding: " + encoding + b"\n"
        yield f"encoding: {encoding.decode()}, {len(content)}", mime(part(content, more=header))
    header = b"Content-Transfer-Encoding: base64\n"
    gz = base64.encodebytes(gzip.compress(CONFIG, mtime=0))
    for kind in (b"application/gzip", b"application/x-gzip", b"text/cloud-config", b"text/plain"):
        yield f"a compressed part of {kind.decode()}", mime(part(gz, kind, header))
    yield "an empty compressed part", mime(part(b"", b"application/x-gzip", header), part())
    yield "a damaged compressed part", mime(part(packed, b"application/x-gzip", header))
    for how in (
        b"list(append)+dict(recurse_array)+str()", b"list()+dict()+str()", b"list(append)", b"append",
        b"list(append", b"magic()", b"list(prepend)", b"dict(replace)+list()+str()", b"", b"List(Append)",
    ):  # fmt: skip
        yield f"Merge-Type: {how.decode()}", mime(part(more=b"Merge-Type: " + how + b"\n"), part())
    yield "a file name", mime(part(more=b'Content-Disposition: attachment; filename="a/b"\n'))
    yield "a launch index", mime(part(more=b"Launch-Index: 1\n"), part(SCRIPT, b"text/plain"))


def other_user_data() -> Iterable[tuple[str, bytes]]:
    """Yield archives, patches, templates, and documents with merge rules."""
    archives = {
        "usual": b"- type: text/cloud-config\n  content: |\n    #cloud-config\n    a: 1\n",
        "no type": b"- content: |\n    #cloud-config\n    a: 1\n",
        "no type, no header": b"- content: 'a: 1'\n",
        "a script": b"- |\n  #!/bin/sh\n  true\n",
        "text without a header": b"- 'a: 1'\n",
        "nothing": b"",
        "an empty list": b"[]\n",
        "a mapping": b"type: text/cloud-config\ncontent: 'a: 1'\n",
        "a type without a slash": b"- type: cloud-config\n  content: 'a: 1'\n",
        "a type as number": b"- type: 12\n  content: 'a: 1'\n",
        "content as mapping": b"- type: text/cloud-config\n  content: {a: 1}\n",
        "content as null": b"- type: text/cloud-config\n  content:\n",
        "content missing": b"- type: text/cloud-config\n",
        "numbers in it": b"- 1\n- 2\n",
        "a broken part": b"- \"#cloud-config\\na:\\tb\"\n- '#!/bin/sh'\n",
        "a broken archive": b"- a: b: c\n",
        "binary": b"- type: text/cloud-config\n  content: !!binary I2Nsb3VkLWNvbmZpZwphOiAxCg==\n",
        "binary of no type": b"- content: !!binary I2Nsb3VkLWNvbmZpZwphOiAxCg==\n",
        "a file name": b"- filename: a\n  content: 'a: 1'\n",
        "another header": b"- content: 'a: 1'\n  Merge-Type: list(append)\n",
        "a header as number": b"- content: 'a: 1'\n  x: 12\n",
        "a header as list": b"- content: 'a: 1'\n  x: [a]\n",
        "an unknown type": b"- type: text/html\n  content: a\n",
        "application": b"- type: application/x-sh\n  content: a\n",
        "a byte that is no ASCII": "- content: 'a: é'\n".encode(),
        "an archive in it": b"- |\n  #cloud-config-archive\n  - 'a: 1'\n",
        "an include in it": b"- |\n  #include\n  http://10.0.0.1/\n",
        "a template in it": b"- |\n  ## template: jinja\n  #cloud-config\n  a: 1\n",
    }  # fmt: skip
    for name, text in archives.items():
        yield f"archive: {name}", b"#cloud-config-archive\n" + text
    patches = {
        "usual": b'[{"op": "add", "path": "/a", "value": 1}]\n',
        "YAML": b"- {op: add, path: /a, value: 1}\n",
        "nothing": b"",
        "an empty list": b"[]\n",
        "a mapping": b'{"op": "add", "path": "/a", "value": 1}\n',
        "removes what is not there": b'[{"op": "remove", "path": "/a"}]\n',
        "replaces what is not there": b'[{"op": "replace", "path": "/a", "value": 1}]\n',
        "an unknown operation": b'[{"op": "put", "path": "/a", "value": 1}]\n',
        "a path without a slash": b'[{"op": "add", "path": "a", "value": 1}]\n',
        "no value": b'[{"op": "add", "path": "/a"}]\n',
        "deeper than there is": b'[{"op": "add", "path": "/a/b", "value": 1}]\n',
        "a test that fails": b'[{"op": "test", "path": "/a", "value": 1}]\n',
        "into a new list": b'[{"op": "add", "path": "/a", "value": []}, '
        b'{"op": "add", "path": "/a/-", "value": 1}]\n',
    }  # fmt: skip
    for name, text in patches.items():
        yield f"patch: {name}", b"#cloud-config-jsonp\n" + text
    first = part(b"#cloud-config\na: 1\nb: [1]\n")
    for name, text in (
        ("replaces a key", b'[{"op": "replace", "path": "/a", "value": 2}]'),
        ("appends", b'[{"op": "add", "path": "/b/-", "value": 2}]'),
        ("removes another key", b'[{"op": "remove", "path": "/c"}]'),
        ("moves", b'[{"op": "move", "from": "/a", "path": "/c"}]'),
        ("copies", b'[{"op": "copy", "from": "/a", "path": "/c"}]'),
        ("beyond a list", b'[{"op": "add", "path": "/b/5", "value": 2}]'),
        ("tests", b'[{"op": "test", "path": "/a", "value": 1}]'),
    ):
        patch = part(b"#cloud-config-jsonp\n" + text, b"text/cloud-config-jsonp")
        yield f"patch of a part: {name}", mime(first, patch)
    templates = {
        "no variables": b"#cloud-config\nhostname: a\n",
        "a variable": b"#cloud-config\nhostname: {{ v1.local_hostname }}\n",
        "a short variable": b"#cloud-config\nhostname: {{ local_hostname }}\n",
        "of meta-data": b"#cloud-config\nhostname: {{ ds.meta_data.local_hostname }}\n",
        "of meta-data in brackets": b"#cloud-config\nfqdn: {{ ds.meta_data['local-hostname'] }}\n",
        "an unknown variable": b"#cloud-config\nhostname: {{ nothing }}\n",
        "an attribute of nothing": b"#cloud-config\nhostname: {{ nothing.at_all }}\n",
        "a hyphen": b"#cloud-config\nhostname: {{ v1.local-hostname }}\n",
        "a hyphen in brackets": b"#cloud-config\nhostname: {{ v1['local-hostname'] }}\n",
        "a condition": b"#cloud-config\n{% if v1.distro == 'debian' %}\na: 1\n{% endif %}\n",
        "an open condition": b"#cloud-config\n{% if v1.distro %}\na: 1\n",
        "an unknown statement": b"#cloud-config\n{% foo %}\n",
        "an open variable": b"#cloud-config\nhostname: {{ a\n",
        "an unknown filter": b"#cloud-config\nhostname: {{ v1.local_hostname | foo }}\n",
        "a filter": b"#cloud-config\nhostname: {{ v1.local_hostname | upper }}\n",
        "a default": b"#cloud-config\nhostname: {{ nothing | default('a') }}\n",
        "a loop": b"#cloud-config\nruncmd:\n{% for i in range(3) %}\n- echo {{ i }}\n{% endfor %}\n",
        "raw": b"#cloud-config\n{% raw %}\na: '{{ b }}'\n{% endraw %}\n",
        "a comment": b"#cloud-config\n{# a comment #}\nhostname: a\n",
        "a length of bash": b"#!/bin/bash\necho ${#array[@]}\n",
        "a script": b"#!/bin/sh\necho {{ v1.local_hostname }}\n",
        "a boot hook": b"#cloud-boothook\ntrue\n",
        "no header": b"hostname: a\n",
        "a header behind a comment": b"# comment\n#cloud-config\nhostname: a\n",
        "YAML that is none": b"#cloud-config\na:\tb\n",
        "YAML that is none in the end": b"#cloud-config\na: {{ 'b: c' }}\n",
        "nothing": b"",
        "an archive": b"#cloud-config-archive\n- 'a: 1'\n",
        "an include": b"#include\nhttp://10.0.0.1/\n",
        "a template": b"## template: jinja\n#cloud-config\na: 1\n",
        "set": b"#cloud-config\n{% set a = 'b' %}\nhostname: {{ a }}\n",
        "do": b"{% set a = [] %}{% do a.append(1) %}#cloud-config\na: {{ a }}\n",
        "a macro": b"{% macro a() %}b{% endmacro %}#cloud-config\nhostname: {{ a() }}\n",
        "an import": b"{% import 'a' as b %}#cloud-config\nhostname: a\n",
        "a division by zero": b"#cloud-config\na: {{ 1 / 0 }}\n",
        "what a sandbox refuses": b"#cloud-config\na: {{ ''.__class__.__mro__ }}\n",
        "a call of text": b"#cloud-config\na: {{ 'b'() }}\n",
        "a sum of text and number": b"#cloud-config\na: {{ 'b' + 1 }}\n",
        "a header made by it": b"{{ '#cloud-config' }}\nhostname: a\n",
        "a statement before the header": b"{% set a = 1 %}\n#cloud-config\nhostname: a\n",
    }  # fmt: skip
    for name, text in templates.items():
        yield f"template: {name}", b"## template: jinja\n" + text
    for name, how in {
        "text": b"list(append)+dict(recurse_array)+str()", "a list": b"[{name: list, settings: [append]}]",
        "a list without settings": b"[{name: list}]", "a number": b"12", "null": b"", "unknown": b"magic()",
        "wrong": b"append", "lists": b"[[list, append]]", "a mapping": b"{list: append}",
    }.items():  # fmt: skip
        yield f"merge_how: {name}", b"#cloud-config\nmerge_how: " + how + b"\na: 1\n"
    yield "merge_type", b"#cloud-config\nmerge_type: magic()\na: 1\n"
    yield "an include of nothing", b"#include\n"
    yield "an include of comments", b"#include\n# http://10.0.0.1/\n"
    yield "an include of a file", b"#include file:///etc/hostname\n"
    yield (
        "an include in a part",
        mime(
            part(b"http://10.0.0.1/\n", b"text/x-include-url"), part(SCRIPT, b"text/x-shellscript")
        ),
    )


def _v1(*entries: str) -> bytes:
    return ("version: 1\nconfig:\n" + "".join(f"- {entry}\n" for entry in entries)).encode()


def _nic(subnet: str, more: str = "") -> str:
    return f"{{type: physical, name: eth0, mac_address: '{MAC}', subnets: [{subnet}]{more}}}"


def _v2(device: str, kind: str = "ethernets", name: str = "eth0") -> bytes:
    return f"version: 2\n{kind}:\n  {name}: {device}\n".encode()


def network_config() -> Iterable[tuple[str, bytes]]:
    """Yield network-config of both versions."""
    dhcp = _nic("{type: dhcp}")
    static = "type: static, address: 10.0.0.2/24"
    yield "v1: dhcp", _v1(dhcp)
    yield "v1: static", _v1(_nic(f"{{{static}, gateway: 10.0.0.1, dns_nameservers: [10.0.0.1]}}"))
    yield "v1: below network", b"network:\n  version: 1\n  config: [%s]\n" % dhcp.encode()
    for name, entry in {
        "no name": f"{{type: physical, mac_address: '{MAC}', subnets: [{{type: dhcp}}]}}",
        "no mac": "{type: physical, name: eth0, subnets: [{type: dhcp}]}",
        "upper case": dhcp.replace(MAC, MAC.upper()),
        "mixed case": dhcp.replace(MAC, MAC.replace("a", "A")),
        "a number as mac": dhcp.replace(f"'{MAC}'", "52:54:00:12:34:56"),
        "hyphens in mac": dhcp.replace(MAC, MAC.replace(":", "-")),
        "no subnets": f"{{type: physical, name: eth0, mac_address: '{MAC}'}}",
        "subnets as mapping": f"{{type: physical, name: eth0, mac_address: '{MAC}', subnets: {{type: dhcp}}}}",
        "subnets null": f"{{type: physical, name: eth0, mac_address: '{MAC}', subnets: }}",
        "a subnet without a type": _nic("{address: 10.0.0.2/24}"),
        "an unknown subnet": _nic("{type: magic}"),
        "a subnet in capitals": _nic("{type: Static, address: 10.0.0.2/24}"),
        "an address without a prefix": _nic("{type: static, address: 10.0.0.2}"),
        "an address with a netmask": _nic("{type: static, address: 10.0.0.2, netmask: 255.255.255.0}"),
        "a wrong netmask": _nic("{type: static, address: 10.0.0.2, netmask: 255.0.255.0}"),
        "a wrong address": _nic("{type: static, address: 10.0.0.256/24}"),
        "an address as number": _nic("{type: static, address: 10.0}"),
        "no address": _nic("{type: static, gateway: 10.0.0.1}"),
        "addresses": _nic("{type: static, addresses: [10.0.0.2/24]}"),
        "a wrong gateway": _nic(f"{{{static}, gateway: a}}"),
        "ipv6": _nic("{type: static, address: '2001:db8::2/64', gateway: '2001:db8::1'}"),
        "static6": _nic("{type: static6, address: '2001:db8::2/64'}"),
        "dns as text": _nic(f"{{{static}, dns_nameservers: 10.0.0.1}}"),
        "dns as number": _nic(f"{{{static}, dns_nameservers: 10}}"),
        "dns by name": _nic(f"{{{static}, dns_nameservers: [ns1.example.org]}}"),
        "dns with blanks": _nic(f"{{{static}, dns_nameservers: 10.0.0.1 10.0.0.3}}"),
        "dns with commas": _nic(f"{{{static}, dns_nameservers: '10.0.0.1,10.0.0.3'}}"),
        "routes": _nic(f"{{{static}, routes: [{{network: 10.1.0.0, netmask: 255.255.0.0, gateway: 10.0.0.1}}]}}"),
        "a route with a prefix": _nic(f"{{{static}, routes: [{{network: 10.1.0.0/16, gateway: 10.0.0.1}}]}}"),
        "a route by IPv6": _nic(f"{{{static}, routes: [{{network: 10.1.0.0/16, gateway: 'fe80::1'}}]}}"),
        "a route to": _nic(f"{{{static}, routes: [{{to: 10.1.0.0/16, via: 10.0.0.1}}]}}"),
        "a route without a network": _nic(f"{{{static}, routes: [{{gateway: 10.0.0.1}}]}}"),
        "routes as mapping": _nic(f"{{{static}, routes: {{network: 10.1.0.0/16}}}}"),
        "a route of text": _nic(f"{{{static}, routes: [10.1.0.0/16]}}"),
        "mtu as text": _nic("{type: dhcp}", ", mtu: '9000'"),
        "mtu as word": _nic("{type: dhcp}", ", mtu: big"),
        "params as list": _nic("{type: dhcp}", ", params: [a]"),
        "no type": "{name: eth0, subnets: [{type: dhcp}]}",
        "an unknown type": "{type: ethernet, name: eth0}",
        "a type as number": "{type: 12, name: eth0}",
        "text": "eth0",
        "a number": "12",
        "null": "",
        "a loopback": "{type: loopback, name: lo, subnets: [{type: loopback}]}",
        "control manual": _nic("{type: dhcp, control: manual}"),
        "dhcp4": _nic("{type: dhcp4}"), "dhcp6": _nic("{type: dhcp6}"), "manual": _nic("{type: manual}"),
        "accept-ra": _nic("{type: dhcp}", ", accept-ra: true"),
        "a name as number": dhcp.replace("eth0", "12"),
        "name null": dhcp.replace("eth0", ""),
        "a name too long": dhcp.replace("eth0", "a-name-of-too-many"),
    }.items():  # fmt: skip
        yield f"v1: {name}", _v1(entry)
    more = {
        "bond": "{type: bond, name: bond0, bond_interfaces: [eth0], params: {bond-mode: active-backup}}",
        "a bond without interfaces": "{type: bond, name: bond0}",
        "a bond without params": "{type: bond, name: bond0, bond_interfaces: [eth0]}",
        "a bond of unknown params": "{type: bond, name: bond0, bond_interfaces: [eth0], params: {mode: 1}}",
        "a bond of what is not there": "{type: bond, name: bond0, bond_interfaces: [eth9], params: {bond-mode: 1}}",
        "a bond of another primary": "{type: bond, name: bond0, bond_interfaces: [eth0], params: {bond-mode: active-backup, bond-primary: eth9}}",
        "bridge": "{type: bridge, name: br0, bridge_interfaces: [eth0]}",
        "a bridge of what is not there": "{type: bridge, name: br0, bridge_interfaces: [eth9]}",
        "a bridge with params": "{type: bridge, name: br0, bridge_interfaces: [eth0], params: {bridge_stp: 'on'}}",
        "a bridge with a wrong stp": "{type: bridge, name: br0, bridge_interfaces: [eth0], params: {bridge_stp: x}}",
        "a bridge without interfaces": "{type: bridge, name: br0}",
        "vlan": "{type: vlan, name: eth0.5, vlan_link: eth0, vlan_id: 5}",
        "a vlan of what is not there": "{type: vlan, name: eth9.5, vlan_link: eth9, vlan_id: 5}",
        "a vlan of no such tag": "{type: vlan, name: eth0.5, vlan_link: eth0, vlan_id: 5000}",
        "a vlan without a link": "{type: vlan, name: eth0.5, vlan_id: 5}",
        "a vlan without an id": "{type: vlan, name: eth0.5, vlan_link: eth0}",
        "a vlan of text": "{type: vlan, name: eth0.5, vlan_link: eth0, vlan_id: five}",
        "nameserver": "{type: nameserver, address: [10.0.0.1], search: [a.b]}",
        "a nameserver as text": "{type: nameserver, address: 10.0.0.1}",
        "a nameserver without an address": "{type: nameserver, search: [a.b]}",
        "a nameserver of a device": "{type: nameserver, address: [10.0.0.1], interface: eth0}",
        "a nameserver of no device": "{type: nameserver, address: [10.0.0.1], interface: eth9}",
        "route": "{type: route, destination: 10.1.0.0/16, gateway: 10.0.0.1}",
        "a route without a destination": "{type: route, gateway: 10.0.0.1}",
        "a route with a netmask": "{type: route, destination: 10.1.0.0, netmask: 255.255.0.0, gateway: 10.0.0.1}",
        "infiniband": f"{{type: infiniband, name: ib0, mac_address: '{MAC}'}}",
    }  # fmt: skip
    for name, entry in more.items():
        yield f"v1 with {name}", _v1(dhcp, entry)
    for version in ("1", "'1'", "1.0", "one", "", "3", "true"):
        yield f"v1: version {version}", f"version: {version}\nconfig: [{dhcp}]\n".encode()
    for version in ("'2'", "2.0", '"2"', "two", "0x2", "002"):
        text = f"version: {version}\nethernets: {{eth0: {{dhcp4: true}}}}\n"
        yield f"v2: version {version}", text.encode()
    yield "v1: no config", b"version: 1\n"
    yield "v1: an empty config", b"version: 1\nconfig: []\n"
    yield "v1: config as mapping", b"version: 1\nconfig: {type: physical, name: eth0}\n"
    yield "v1: config as text", b"version: 1\nconfig: eth0\n"
    yield "v1: what version 2 has", b"version: 1\nethernets: {eth0: {dhcp4: true}}\n"
    yield "v2: what version 1 has", b"version: 2\nconfig: [%s]\n" % dhcp.encode()
    yield "no version", b"ethernets: {eth0: {dhcp4: true}}\n"
    yield "disabled", b"config: disabled\n"
    yield "disabled below network", b"network: {config: disabled}\n"
    yield "disabled of version 1", b"network: {version: 1, config: disabled}\n"
    yield "network null", b"network:\n"
    yield "network empty", b"network: {}\n"
    yield "network as list", b"network: [a]\n"
    yield "network as text", b"network: eth0\n"
    yield "network twice", b"network: {network: {version: 2, ethernets: {eth0: {dhcp4: true}}}}\n"
    yield "empty", b""
    yield "only a comment", b"# nothing\n"
    yield "a list", b"- type: physical\n"
    yield "text", b"dhcp\n"
    yield "interfaces", b"auto eth0\niface eth0 inet dhcp\n"
    yield "a tab", b"version: 2\nethernets:\t{eth0: {dhcp4: true}}\n"
    yield "not UTF-8", b"version: 2\n# caf\xe9\nethernets: {eth0: {dhcp4: true}}\n"
    yield "compressed", gzip.compress(_v2("{dhcp4: true}"), mtime=0)
    yield "user-data's header", b"#cloud-config\n" + _v2("{dhcp4: true}")
    yield "of systemd", b"[Match]\nName=eth0\n[Network]\nDHCP=yes\n"
    address = "addresses: [10.0.0.2/24]"
    upper = MAC.upper()
    for name, device in {
        "dhcp4": "{dhcp4: true}", "dhcp4 as text": "{dhcp4: 'true'}", "dhcp4 as yes": "{dhcp4: yes}",
        "dhcp4 as word": "{dhcp4: maybe}", "dhcp": "{dhcp: true}", "dhcp6": "{dhcp6: true}",
        "static": f"{{{address}, routes: [{{to: 0.0.0.0/0, via: 10.0.0.1}}], nameservers: {{addresses: [10.0.0.1]}}}}",
        "a mac": f"{{match: {{macaddress: '{MAC}'}}, dhcp4: true}}",
        "a mac and a name": f"{{match: {{macaddress: '{MAC}'}}, set-name: eth0, dhcp4: true}}",
        "upper case": f"{{match: {{macaddress: '{upper}'}}, dhcp4: true}}",
        "upper case and a name": f"{{match: {{macaddress: '{upper}'}}, set-name: eth0, dhcp4: true}}",
        "a number as mac": "{match: {macaddress: 52:54:00:12:34:56}, dhcp4: true}",
        "a mac of hyphens": f"{{match: {{macaddress: '{MAC.replace(':', '-')}'}}, dhcp4: true}}",
        "match by name": "{match: {name: 'en*'}, dhcp4: true}",
        "match by driver": "{match: {driver: virtio_net}, dhcp4: true}",
        "match by its own name": "{match: {name: eth0}, dhcp4: true}",
        "match by name and a new one": "{match: {name: ens3}, set-name: eth0, dhcp4: true}",
        "onlink": f"{{{address}, routes: [{{to: 0.0.0.0/0, via: 10.0.0.1, onlink: true}}]}}",
        "a route's gateway": f"{{{address}, routes: [{{to: 0.0.0.0/0, gateway: 10.0.0.1}}]}}",
        "dhcp4 as number": "{dhcp4: 1}", "gateway4 of IPv6": f"{{{address}, gateway4: '2001:db8::1'}}",
        "match of every card": "{match: {}, dhcp4: true}",
        "match as text": "{match: eth0, dhcp4: true}",
        "match as list": f"{{match: [macaddress: '{MAC}'], dhcp4: true}}",
        "match null": "{match: , dhcp4: true}",
        "a new name alone": "{set-name: eth0, dhcp4: true}",
        "an address as text": "{addresses: 10.0.0.2/24}",
        "an address without a prefix": "{addresses: [10.0.0.2]}",
        "a wrong address": "{addresses: [10.0.0.256/24]}",
        "an address as mapping": "{addresses: [{10.0.0.2/24: {label: a}}]}",
        "address": "{address: 10.0.0.2/24}",
        "gateway4": f"{{{address}, gateway4: 10.0.0.1}}",
        "gateway": f"{{{address}, gateway: 10.0.0.1}}",
        "a wrong gateway4": f"{{{address}, gateway4: a}}",
        "default": f"{{{address}, routes: [{{to: default, via: 10.0.0.1}}]}}",
        "routes as mapping": f"{{{address}, routes: {{to: 0.0.0.0/0, via: 10.0.0.1}}}}",
        "a route without via": f"{{{address}, routes: [{{to: 0.0.0.0/0}}]}}",
        "a route without to": f"{{{address}, routes: [{{via: 10.0.0.1}}]}}",
        "a route to a host": f"{{{address}, routes: [{{to: 10.1.0.1, via: 10.0.0.1}}]}}",
        "nameservers as list": f"{{{address}, nameservers: [10.0.0.1]}}",
        "nameservers as text": f"{{{address}, nameservers: {{addresses: 10.0.0.1}}}}",
        "search alone": f"{{{address}, nameservers: {{search: [a.b]}}}}",
        "dhcp and dns": "{dhcp4: true, nameservers: {addresses: [10.0.0.1]}}",
        "mtu": "{dhcp4: true, mtu: 9000}", "mtu as text": "{dhcp4: true, mtu: '9000'}",
        "optional": "{dhcp4: true, optional: true}", "accept-ra": "{dhcp4: true, accept-ra: false}",
        "wakeonlan": "{dhcp4: true, wakeonlan: true}", "renderer": "{dhcp4: true, renderer: networkd}",
        "an unknown key": "{dhcp4: true, magic: 1}", "an identifier": "{dhcp4: true, dhcp-identifier: mac}",
        "overrides": "{dhcp4: true, dhcp4-overrides: {use-dns: false}}",
        "overrides as text": "{dhcp4: true, dhcp4-overrides: no}",
        "overrides of one family": "{dhcp4: true, dhcp6: true, dhcp4-overrides: {use-dns: false}}",
        "overrides as they are": "{dhcp4: true, dhcp6: true, dhcp4-overrides: {use-dns: true}}",
        "a metric of one family": "{dhcp4: true, dhcp6: true, dhcp6-overrides: {route-metric: 5}}",
        "overrides of both": "{dhcp4: true, dhcp6: true, dhcp4-overrides: &o {use-dns: false}, dhcp6-overrides: *o}",
        "null": "", "text": "dhcp", "a list": "[dhcp4]", "empty": "{}", "link-local": "{link-local: [ipv4]}",
        "ipv6": "{addresses: ['2001:db8::2/64'], routes: [{to: '::/0', via: '2001:db8::1'}]}",
        "subnets": "{subnets: [{type: dhcp}]}", "critical": "{dhcp4: true, critical: true}",
        "on-link": "{addresses: [10.0.0.2/32], routes: [{to: 0.0.0.0/0, via: 10.9.0.1, on-link: true}]}",
    }.items():  # fmt: skip
        yield f"v2: {name}", _v2(device)
    yield "v2: a pattern as name", _v2("{dhcp4: true}", name="'en*'")
    nic = "version: 2\nethernets: {eth0: {dhcp4: true}}\n"
    for name, line in {
        "vlan": "vlans: {eth0.5: {id: 5, link: eth0}}",
        "a vlan without a link": "vlans: {eth0.5: {id: 5}}",
        "a vlan without an id": "vlans: {eth0.5: {link: eth0}}",
        "a vlan of no device": "vlans: {eth0.5: {id: 5, link: eth9}}",
        "bond": "bonds: {bond0: {interfaces: [eth0], parameters: {mode: active-backup}}}",
        "a bond of an unknown parameter": "bonds: {bond0: {interfaces: [eth0], parameters: {bond-mode: 1}}}",
        "a bond without interfaces": "bonds: {bond0: {dhcp4: true}}",
        "a bond of an unknown mode": "bonds: {bond0: {interfaces: [eth0], parameters: {mode: 1}}}",
        "bridge": "bridges: {br0: {interfaces: [eth0], dhcp4: true}}",
        "a bridge of what is not there": "bridges: {br0: {interfaces: [eth9]}}",
        "costs of another port": "bridges: {br0: {interfaces: [eth0], parameters: {path-cost: {eth9: 5}}}}",
        "a port of no such priority": "bridges: {br0: {interfaces: [eth0], parameters: {port-priority: {eth0: 64}}}}",
        "a name twice": "bonds: {eth0: {interfaces: [eth0]}}",
        "a bridge with stp": "bridges: {br0: {interfaces: [eth0], parameters: {stp: false}}}",
        "wifi": "wifis: {wlan0: {dhcp4: true, access-points: {a: {password: b}}}}",
        "a tunnel": "tunnels: {t0: {mode: gre, local: 10.0.0.2, remote: 10.0.0.3}}",
        "a renderer": "renderer: networkd", "an unknown renderer": "renderer: eni",
        "an unknown key": "magic: {}", "dummies": "dummy-devices: {d0: {addresses: [10.0.0.9/32]}}",
        "vlans null": "vlans:", "vlans as list": "vlans: [a]",
    }.items():  # fmt: skip
        yield f"v2 with {name}", (nic + line + "\n").encode()
    yield "v2: no device", b"version: 2\n"
    yield "v2: ethernets empty", b"version: 2\nethernets: {}\n"
    yield "v2: ethernets null", b"version: 2\nethernets:\n"
    yield "v2: ethernets as list", b"version: 2\nethernets: [{name: eth0}]\n"
    yield "v2: ethernet", b"version: 2\nethernet: {eth0: {dhcp4: true}}\n"
    yield "v2: below network", b"network: {version: 2, ethernets: {eth0: {dhcp4: true}}}\n"
    yield (
        "v2: beside network",
        b"network: {version: 2, ethernets: {e: {dhcp4: true}}}\nversion: 2\n",
    )


def vendor_data() -> Iterable[tuple[str, bytes]]:
    """Yield vendor-data. If it is not parsable, cloud-init ignores user-data as well."""
    yield "usual", CONFIG
    yield "a script", SCRIPT
    yield "empty", b""
    yield "no header", b"hostname: a\n"
    yield "broken YAML", b"#cloud-config\na:\tb\n"
    yield "a damaged part", mime(part(b"a", b"application/gzip"))
    yield "a broken archive", b"#cloud-config-archive\n- type: 12\n"
    yield "parts", mime(part(), part(SCRIPT, b"text/x-shellscript"))
    yield "JSON", b'{"cloud-init": "#cloud-config\\n"}'
    yield "Latin-1", b"#cloud-config\na: \xe9\n"
    yield "Latin-1 in parts", mime(part(b"#cloud-config\na: \xe9\n"))


def user_data() -> dict[str, dict[str, bytes]]:
    """Return all user-data, grouped by the kind of variant."""
    return {
        "user-data": dict(plain_user_data()),
        "parts": dict(multi_part_user_data()),
        "other user-data": dict(other_user_data()),
    }
