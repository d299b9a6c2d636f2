"""An S3 server that checks credentials, with a certificate that no system trusts."""

import subprocess
from pathlib import Path

from tests.conftest import require_program

KEY_ID, SECRET = "etcd", "battery/staple+1"
CREDENTIALS = f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n"


def create_server_certificate(folder: Path, host: str) -> tuple[Path, Path]:
    """Return server.pem, which is its own CA, and its key. Create them if they are missing."""
    certificate, key = folder / "server.pem", folder / "server-key.pem"
    if not certificate.exists():
        new = ("req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
        names = ("-subj", "/CN=backups", "-addext", f"subjectAltName=IP:{host}")
        command = ("openssl", *new, *names, "-keyout", key, "-out", certificate)
        subprocess.run(command, check=True, capture_output=True)
    return certificate, key


def prepare_s3_server(folder: Path, address: str, secret: str = SECRET) -> tuple[str, ...]:
    """Create the server's files, and return its command. Its data is in buckets/."""
    for name in ("buckets", "metadata"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    certificate, key = create_server_certificate(folder, address.partition(":")[0])
    return (
        *("env", f"ROOT_ACCESS_KEY={KEY_ID}", f"ROOT_SECRET_KEY={secret}"),
        *(
            require_program("versitygw"),
            f"--port={address}",
            f"--cert={certificate}",
            f"--key={key}",
        ),
        *("posix", f"--sidecar={folder}/metadata", f"{folder}/buckets"),
    )
