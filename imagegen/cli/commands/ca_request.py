"""``imagegen certs request``: print the request for an intermediate CA."""

from pathlib import Path
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.inputs import read_passphrase, read_spec
from imagegen.pki.request import create_request


def request(
    spec: parameters.Spec,
    peer: Annotated[bool, typer.Option("--peer", help="Request the CA for peers.")] = False,
    key: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="The CA's private key, or its public key if you use --ca-signer. Default: the"
            " key of the CA in pki.imports.",
        ),
    ] = None,
    ca_passphrase_file: parameters.PassphraseFile = None,
    ca_signer: parameters.CaSigner = None,
) -> None:
    """Print a certificate signing request (CSR) for an intermediate CA. No file is changed.

    Let your company's CA sign it, and name the result in pki.imports. A request for the present key
    keeps the CA's name, so it renews that CA.
    """
    text = create_request(
        read_spec(spec),
        spec.parent,
        for_peers=peer,
        key_file=key,
        signer=ca_signer,
        passphrase=read_passphrase(ca_passphrase_file),
    )
    print(text, end="")
