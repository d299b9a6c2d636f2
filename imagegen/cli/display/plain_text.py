"""Lay out pages of the manual as plain text.

rich can render Markdown, but it wraps and pads commands, cuts the cells of wide tables, and prints
the paths of links. So this module lays out the tree of rich's parser itself.
"""

import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from markdown_it.tree import SyntaxTreeNode

from imagegen.cli.manual import Page, Section, describe_picture, extract_text, format_link_command

#: Replaces the spaces in code while a paragraph is wrapped, so that a command stays on one line.
_NO_BREAK = "\N{NO-BREAK SPACE}"
_UNDERLINES = {1: "=", 2: "-"}
_GAP = "  "
#: Narrower columns of wrapped text are harder to read than a list.
_NARROWEST_COLUMN = 36


def format_sections(page: Page, sections: Sequence[Section], width: int) -> str:
    """Return sections of a page as text. Only code can be wider than ``width``."""
    headings = {f"#{section.anchor}": section.heading for section in sections}
    layout = _Layout(page, headings, width)
    parts = []
    for section in sections:
        underline = _UNDERLINES.get(section.level, ".") * len(section.heading)
        parts.append(f"{section.heading}\n{underline}")
        parts += map(layout.format_block, section.blocks)
    return "\n\n".join(parts).replace(_NO_BREAK, " ")


def wrap(text: str, width: int, indent: str = "", first_indent: str | None = None) -> str:
    """Wrap text at spaces only, so that options, paths and URLs stay whole."""
    return textwrap.fill(
        text,
        width,
        initial_indent=indent if first_indent is None else first_indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )


def format_table(rows: Sequence[Sequence[str]], width: int, indent: str = "") -> str:
    """Return a table whose first row is the header: in columns if they fit, else as a list."""
    *widths, last_width = (max(map(len, column)) for column in zip(*rows, strict=True))
    margin = len(indent) + sum(widths) + len(_GAP) * len(widths)
    space = width - margin
    longest_word = max(len(word) for row in rows for word in row[-1].split(" "))
    if space < min(last_width, max(_NARROWEST_COLUMN, longest_word)):
        return _format_records(rows, width, indent)
    rule = ["-" * length for length in (*widths, min(last_width, space))]
    lines = []
    for *cells, last_cell in (rows[0], rule, *rows[1:]):
        start = indent + "".join(cell + _GAP for cell in map(str.ljust, cells, widths, strict=True))
        lines.append(wrap(last_cell, width, " " * margin, start) or start.rstrip())
    return "\n".join(lines)


def _format_records(rows: Sequence[Sequence[str]], width: int, indent: str) -> str:
    """Return each row as its first cell, with the other cells indented below it."""
    header, *body = rows
    if len(header) == 2:  # one line of the header says more briefly what labels would repeat
        title, labels = " / ".join(filter(None, header)), [""]
    else:
        title, labels = header[0], [f"{name}: " if name else "" for name in header[1:]]
    rule = indent + "-" * min(len(title), width - len(indent))
    lines = [wrap(title, width, indent), rule] if title else []
    for first_cell, *cells in body:
        lines.append(wrap(first_cell, width, indent))
        for label, cell in zip(labels, cells, strict=True):
            if cell:
                hanging = " " * (6 if label else 4)
                lines.append(wrap(label + cell, width, indent + hanging, indent + " " * 4))
    return "\n".join(lines)


@dataclass(frozen=True)
class _Layout:
    """A formatter for the blocks of a page at one depth of indentation."""

    page: Page
    #: The headings that are printed, by the links to them.
    headings: dict[str, str]
    width: int
    indent: str = ""

    def format_block(self, block: SyntaxTreeNode) -> str:
        """Return a paragraph, list, table or block of code."""
        if block.type in ("bullet_list", "ordered_list"):
            return self._format_list(block)
        if block.type == "table":
            rows = [row for part in block.children for row in part.children]
            cells = [[self._format_text(cell.children) for cell in row.children] for row in rows]
            return format_table(cells, self.width, self.indent)
        if block.type == "fence" and (description := describe_picture(block)):
            return wrap(description, self.width, self.indent)
        if block.type in ("fence", "code_block"):
            # The content of a file starts in the first column, because YAML is pasted with its
            # indentation.
            is_file = block.info not in ("", "console", "sh")
            return textwrap.indent(block.content.rstrip(), "" if is_file else self.indent + "  ")
        return wrap(self._format_text(block.children), self.width, self.indent)

    def _format_list(self, block: SyntaxTreeNode) -> str:
        items = []
        for number, item in enumerate(block.children, int(block.attrs.get("start", 1))):
            marker = self.indent + (f"{number}. " if block.type == "ordered_list" else "* ")
            inner = replace(self, indent=" " * len(marker))
            text = "\n\n".join(map(inner.format_block, item.children))
            items.append(marker + text.removeprefix(inner.indent))
        is_loose = any("\n\n" in item for item in items)
        return ("\n\n" if is_loose else "\n").join(items)

    def _format_text(self, nodes: Iterable[SyntaxTreeNode]) -> str:
        return "".join(map(self._format_inline, nodes))

    def _format_inline(self, node: SyntaxTreeNode) -> str:
        if node.type == "code_inline":
            return _format_code(node.content)
        if node.type == "link":
            return self._format_link(self._format_text(node.children), str(node.attrs["href"]))
        return self._format_text(node.children) if node.children else extract_text(node)

    def _format_link(self, text: str, link: str) -> str:
        if heading := self.headings.get(link):
            if text.startswith("`") and text.strip("`").replace(_NO_BREAK, " ") == heading:
                return text
            return f'"{text}"' if text.lower() == heading.lower() else f'{text} (see "{heading}")'
        if "://" in link:
            return text if text == link else f"{text} ({link})"
        command = format_link_command(self.page, link)
        return f"{text} ({_format_code(command)})" if command else text


def _format_code(code: str) -> str:
    return f"`{code}`".replace(" ", _NO_BREAK)
