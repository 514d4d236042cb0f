"""The checker must find a dead path wherever a reader meets one, and pass over words that are no paths."""

import subprocess
import tempfile
import unittest
from pathlib import Path

CHECKER = Path(__file__).with_name("paths.py")
FILES = ("crates/log/src/append.rs", "crates/log/src/read.rs", "docs/decisions/0001-logs.md", "README.md")


def check(file, text, exceptions=""):
    """Returns what the checker reports in a small clone that has this file."""
    with tempfile.TemporaryDirectory() as clone:
        subprocess.run(["git", "init", "-q", clone], check=True)
        for name, content in {**dict.fromkeys(FILES, ""), file: text, "tools/paths.exceptions": exceptions}.items():
            Path(clone, name).parent.mkdir(parents=True, exist_ok=True)
            Path(clone, name).write_text(content)
        result = subprocess.run([CHECKER, clone], capture_output=True, text=True)
    assert bool(result.returncode) == bool(result.stderr) and "Traceback" not in result.stderr, result
    return result.stderr.splitlines()[:-1]


class Paths(unittest.TestCase):
    def test_dead_paths_are_found(self):
        dead = ["gone.rs", "GONE.md", "log/gone", "log/{read,gone}.rs", "crates/*/gone", "docs/decisions/0002"]
        page = "A stray ` is harmless.\n\n" + " and ".join(f"`{path}`" for path in dead)
        self.assertEqual(check("README.md", page), [f"README.md:3: there is no {path}" for path in dead])

    def test_comments_and_commands_are_read(self):
        for file, text in (
            ("docs/a.md", "Run this:\n    tools/gone --help"),
            ("crates/log/src/lib.rs", 'const A: &str = "tools/other";\n/// See `tools/gone`.'),
            ("tools/a.py", '"""A script.\nSee tools/gone."""'),
            ("tools/a", "#!/bin/sh\ntrue\t# See tools/gone."),
        ):
            self.assertEqual(check(file, text), [f"{file}:2: there is no tools/gone"])

    def test_living_paths_and_other_words_pass(self):
        page = """`read.rs` `log/read.rs` `log/src/{read,append}.rs` `crates/*/src/` `crates/log/src/NAME.rs`
            `../README.md#top` (docs/decisions/0001). `Europe/Berlin` `/etc/a.sh` `$HOME/docs/a` https://a.example/docs/b.md"""
        self.assertEqual(check("docs/a.md", page), [])

    def test_an_exception_holds_for_one_file_and_only_while_it_is_needed(self):
        self.assertEqual(check("README.md", "`db/c.cc`", "README.md db/c.cc in RocksDB"), [])
        self.assertEqual(len(check("docs/a.md", "`db/c.cc`", "README.md db/c.cc in RocksDB")), 2)
