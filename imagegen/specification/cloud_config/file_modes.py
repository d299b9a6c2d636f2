"""Suggest how to write a file mode that YAML has read as a decimal number."""

import re


def suggest_mode(typed: str) -> str:
    """Return a hint with the mode that was meant, such as "0755" for 755."""
    mode = "0600"
    if re.fullmatch(r"[0-7]{3,4}", typed) and _is_plausible(int(typed, 8)):
        mode = typed.zfill(4)
    # Kubernetes and Ignition write modes as decimal numbers, such as 420 for 0644.
    elif re.fullmatch(r"[0-9]{3}", typed) and _is_plausible(int(typed)) and int(typed) <= 0o777:
        mode = f"{int(typed):04o}"
    elif re.fullmatch(r"[0-7]{1,4}", typed):
        mode = typed.zfill(4)
    elif letters := re.fullmatch(r"-?((?:[r-][w-][x-]){3})", typed):
        mode = f"{int(re.sub('[rwx]', '1', letters[1]).replace('-', '0'), 2):04o}"
    else:
        return f'write an octal mode in quotes, such as "{mode}"'
    return f'write it in quotes: "{mode}"'


def _is_plausible(mode: int) -> bool:
    """Tell whether the owner can read the file, and has every permission that others have."""
    owner, others = mode >> 6 & 7, (mode >> 3 | mode) & 7
    return bool(owner & 4) and not others & ~owner
