#!/usr/bin/env bash
# Checks Python files with ruff, and those that are not tests with mypy too. With --fix it rewrites what ruff can mend.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/.tools/bin:$PATH"

# Written before these checks. The list only shrinks.
exempt='libs/machinery/generate/types.py
compat/clients/python_client.py
compat/tests/e2e/pod_backends.py
scripts/chart_values.py
scripts/check-arrows.py
scripts/check-chart.py
scripts/check-links.py
scripts/check-text.py
scripts/unpack.py'

mapfile -t files < <(git ls-files --cached --others --exclude-standard '*.py' | grep -vxF "$exempt")
mapfile -t typed < <(printf '%s\n' "${files[@]}" | grep -vE '(^|/)(tests/|test_[^/]*$)')
ruff=(--no-cache --config .config/ruff.toml)
if [ "${1:-}" = --fix ]; then
    ruff check "${ruff[@]}" --fix-only "${files[@]}"
    exec ruff format "${ruff[@]}" "${files[@]}"
fi
status=0
ruff check "${ruff[@]}" "${files[@]}" || status=1
ruff format "${ruff[@]}" --diff "${files[@]}" || status=1
PYTHONPATH=.tools/mypy python3 -m mypy --strict --scripts-are-modules --cache-dir /dev/null "${typed[@]}" || status=1
exit "$status"
