#!/usr/bin/env bash
# Runs the pytest suite of docs/dev.md as it stands there: manual_pytest.sh PYTEST EVENKEEL. The suite starts its own
# cluster. The last line is `N passed, M failed`.
set -Eeuo pipefail
pytest=$1
binary=$(realpath "$2")
page=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../../docs/dev.md")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# block LANGUAGE: the first such block after the section's heading.
block() {
    awk -v fence="\`\`\`$1" '
        $0 == "### A pytest suite" { in_section = 1 }
        in_block && $0 == "```" { exit }
        in_block { print }
        in_section && $0 == fence { in_block = 1 }' "$page"
}

mkdir bin
ln -s "$binary" bin/evenkeel
block sh | sh -e
block python >test_orders.py
if PATH=$work/bin:$PATH timeout 300 "$pytest" --quiet test_orders.py; then
    echo "1 passed, 0 failed"
else
    echo "0 passed, 1 failed"
    exit 1
fi
