"""Start the command line. Ctrl-C ends it without a traceback, even while modules are imported."""

import gc
import sys


def main() -> None:
    """Run the command line, as the ``imagegen`` program does."""
    if not _is_unix():
        sys.exit(
            "error: imagegen does not run on Windows; run it in WSL (to set up WSL: wsl --install)"
        )
    gc.set_threshold(200_000)  # imports create many objects, and hardly any garbage
    try:
        from imagegen.cli.entry import main as run

        run()
    except KeyboardInterrupt:
        sys.exit(130)


def _is_unix() -> bool:
    """Tell whether this system has the locks, modes and links that protect a store."""
    try:
        import fcntl  # noqa: F401
    except ImportError:
        return False
    return sys.platform != "win32"


if __name__ == "__main__":
    main()
