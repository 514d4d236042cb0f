#!/usr/bin/env python3
"""Finds the paths in docs and comments that name no file or folder of the repository. `make docs` runs this.

A word is a path if it begins with a folder of the repository's root. In backticks it is also one if it ends like a
source file, or begins with a folder of the second level, such as a crate. A path may leave out its first folders and a
crate's `src`, as `types/version.rs` does. It may have wildcards, braces, or placeholders in capitals. A decision may be
named by its number alone. The only argument is the clone to check, by default this one.
"""

import fnmatch
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

# Each line has a file, a word in it that only looks like a path of the repository, and the reason.
EXCEPTIONS = "tools/paths.exceptions"
SOURCE_SUFFIXES = (".rs", ".py", ".md", ".slt", ".spec", ".proto", ".grammar", ".sh", ".cc")

SLASHES = re.compile(r"(?<!\S)//.*")
HASHES = re.compile(r"(?<!\S)#.*")
# The parts of a file that hold prose, by its suffix. A file without a suffix is a script or a list. A page is read by
# paragraphs, so that a stray backtick hides nothing in the next one.
PROSE = {
    ".md": re.compile(r"^ *```(?s:.*?)```|(?:.+\n?)+", re.MULTILINE),
    ".sql": re.compile(r"(?<!\S)--.*"),
    **dict.fromkeys((".rs", ".proto", ".c", ".cc", ".java", ".js", ".mjs"), SLASHES),
    **dict.fromkeys((".py", ""), re.compile(rf'^ *r?"""(?s:.*?)"""|{HASHES.pattern}', re.MULTILINE)),
    **dict.fromkeys((".sh", ".slt", ".spec", ".grammar", ".toml", ".yml", ".yaml"), HASHES),
    **dict.fromkeys((".conf", ".cfg", ".ini", ".service"), HASHES),
}
# A word does not begin inside a URL, an absolute path, a variable or a link's target. MkDocs checks the links.
WORD_OR_BACKTICK = re.compile(r"`|(?<![\w./~$:{}<>*@\\-])(?<!\]\()[\w.](?:[\w./*-]|\{[\w.,/-]+\})*")
BRACES = re.compile(r"\{(.*?)\}")
PLACEHOLDER = re.compile(r"(?<![A-Za-z])[A-Z]+(?![A-Za-z])")


def expand(word: str) -> list[str]:
    if braces := BRACES.search(word):
        return [path for part in braces[1].split(",") for path in expand(word.replace(braces[0], part, 1))]
    return [word]


class Tree:
    def __init__(self, files: Iterable[Path]) -> None:
        paths = {path for file in files for path in (file, *file.parents[:-1])}
        self.endings = {"/".join(path.parts[first:]) for path in paths for first in range(len(path.parts))}
        self.endings |= {ending.replace("/src/", "/") for ending in self.endings}
        self.endings |= {str(path.parent / path.name[:4]) for path in paths if path.parent.name == "decisions"}
        self.top_folders = {path.parts[0] for path in paths if len(path.parts) > 1}
        self.second_folders = {path.parts[1] for path in paths if len(path.parts) > 2}

    def is_path(self, word: str, is_quoted: bool) -> bool:
        first, slash, _ = word.partition("/")
        if slash and (first in self.top_folders or (is_quoted and first in self.second_folders)):
            return True
        return is_quoted and Path(word).suffix in SOURCE_SUFFIXES

    def has(self, word: str, folder: Path) -> bool:
        path = os.path.normpath(folder / word if word.startswith("../") else word)
        if path in self.endings:
            return True
        # A page at the root has a name in capitals, which is no placeholder.
        pattern = path if re.search(r"[A-Z]\.md$", path) else PLACEHOLDER.sub("*", path)
        return "*" in pattern and bool(fnmatch.filter(self.endings, pattern))


def words(file: Path) -> Iterator[tuple[int, str, bool]]:
    """Yields each word of the file's prose that has a slash or a dot, with its line and whether it is in backticks."""
    text = file.read_text(errors="replace")
    for prose in PROSE[file.suffix].finditer(text):
        is_quoted = False
        for found in WORD_OR_BACKTICK.finditer(text, *prose.span()):
            word = found[0].rstrip(".").removeprefix("./")
            if word == "`":
                is_quoted = not is_quoted
            elif "/" in word or "." in word:
                yield text.count("\n", 0, found.start()) + 1, word, is_quoted


def faults() -> Iterator[str]:
    listing = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
    files = [file for file in map(Path, os.fsdecode(listing).split("\0")) if file.is_file()]
    tree = Tree(files)
    lines = Path(EXCEPTIONS).read_text().splitlines()
    exceptions = {tuple(line.split()[:2]) for line in lines if line and not line.startswith("#")}
    unused = set(exceptions)
    for file in (file for file in files if file.suffix in PROSE):
        for line, word, is_quoted in words(file):
            if tree.is_path(word, is_quoted) and not all(tree.has(path, file.parent) for path in expand(word)):
                unused.discard((str(file), word))
                if (str(file), word) not in exceptions:
                    yield f"{file}:{line}: there is no {word}"
    for exception in sorted(unused):
        yield f"{EXCEPTIONS}: {' '.join(exception)} is no longer needed"


if __name__ == "__main__":
    os.chdir(sys.argv[1] if len(sys.argv) > 1 else Path(__file__).resolve().parents[1])
    if not Path(".git").exists():
        print("skipped: only a clone can list its files, so the paths in docs and comments are not checked")
    elif found := list(faults()):
        sys.exit("\n".join([*found, f"Mend each path. A word that is no path of the repository goes in {EXCEPTIONS}."]))
