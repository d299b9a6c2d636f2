"""Recognise the files that desktops, editors and file servers leave beside other files."""

import re

from imagegen.base.values import frozen

#: The names of files and folders that have nothing of their neighbours' content.
_METADATA = (
    # macOS and its file servers
    r"\.DS_Store|\._.*|\.localized|Icon[\r\uf00d]|\.LSOverride|\.VolumeIcon\.icns|\.apdisk",
    r"__MACOSX|\.Apple(Double|DB|Desktop)|\.Spotlight-V100|\.fseventsd|\.TemporaryItems|@eaDir",
    # Windows
    r"(?i:(eh)?thumbs\.db|desktop\.ini)|System Volume Information",
    # WSL makes a file of each NTFS stream. Some versions replace the colon with U+F03A.
    r".+[:\uf03a](Zone\.Identifier|SmartScreen|mshield|encryptable|AFP_\w+|com\.[\w.]+)"
    r"([:\uf03a]\$DATA)?",
    # KDE and GNOME
    r"\.directory|\.hidden",
    # The locks of emacs, LibreOffice and Office, and the settings of editors
    r"\.#.+|\.~lock\..+#|~\$.+|\.netrwhist|\.idea|\.vscode",
)
#: The names of copies. The group is the original's name, if the copy's name has it.
_COPIES = (
    r"\.(.+)\.(?:sw[a-p]|un~|kate-swp)",  # vim, nano and Kate
    r"#(.+)#",  # emacs
    r"(.+)\.~\d+~",  # emacs and cp
    r"(.+)(?:~|\.bak|\.orig|\.rej|\.swp|\.save(?:\.\d+)?|___jb_(?:tmp|old|bak)___)",
    r"()(?:\.sw[a-p]|\.goutputstream-\w+)",
    # NFS, FUSE and SMB rename a file that is deleted while it is open.
    r"()(?:\.nfs[.0-9A-Fa-f]+|\.fuse_hidden[0-9a-f]+|\.smbdelete\w+|\.__smb\w+)",
    r"()(?:\.Trash(?:es|-\d+)?|\$RECYCLE\.BIN)",
)
_IS_METADATA = re.compile("|".join(_METADATA))
_IS_COPY = re.compile("|".join(_COPIES))


@frozen
class Stray:
    """A file or folder that a desktop, an editor or a file server has left."""

    #: Whether it may have the content of another file, and so a key.
    is_copy: bool
    #: The name of that file. It is empty if it is not known.
    original: str = ""


def recognize_stray(name: str) -> Stray | None:
    """Return what a name reveals about a stray file, or None for any other file."""
    if _IS_METADATA.fullmatch(name):
        return Stray(is_copy=False)
    if match := _IS_COPY.fullmatch(name):
        original = "".join(match.groups(""))
        return recognize_stray(original) or Stray(is_copy=True, original=original)
    return None


def is_metadata(name: str) -> bool:
    """Tell whether a name is that of a stray file which cannot have a key."""
    stray = recognize_stray(name)
    return stray is not None and not stray.is_copy
