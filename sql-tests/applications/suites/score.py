"""Prints the failures in a JUnit report, and fails if less than PERCENT of the tests that ran have passed.

usage: score.py REPORT PERCENT
"""
import re
import sys
from xml.etree import ElementTree

passed = skipped = 0
# By name, because a test is reported once more for its teardown and for each subtest that fails.
failures = {}
for case in ElementTree.parse(sys.argv[1]).iter("testcase"):
    if problems := case.findall("failure") + case.findall("error"):
        test = re.sub(r"^(\w+) .*", r"\1", case.get("name", ""))
        failures.setdefault(f"{case.get('classname')}.{test}", problems[0].get("message", ""))
    elif case.find("skipped") is not None:
        skipped += 1
    else:
        passed += 1
for name, message in failures.items():
    print(f"  {name}: {' '.join(message.split())[:200]}")
failed = len(failures)
percent = 100 * passed / max(passed + failed, 1)
print(f"  {passed} of {passed + failed} tests pass ({percent:.1f} %); {skipped} skipped")
sys.exit(percent < float(sys.argv[2]))
