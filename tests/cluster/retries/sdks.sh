#!/usr/bin/env bash
# The SDKs for Python, JavaScript, Go, Ruby and C++, and curl with PHP's headers, behind a proxy that loses responses.
#
#   tests/cluster/retries/sdks.sh
#
# EVENKEEL_BINARY is the binary to test. Missing Debian packages are installed, which requires root. The SDK for C++ comes from
# conda-forge, through micromamba. The last line is `N passed, M failed`.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
installed=${CARGO_TARGET_DIR:-$here/../../../target}/sdks

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$here/../packages/common.sh"

[ -x "${EVENKEEL_BINARY:-}" ] || not_run "no binary to test: set EVENKEEL_BINARY"
for program in micromamba npm; do
    command -v "$program" >/dev/null || not_run "$program is missing"
done
packages=(curl g++ golang-go golang-github-aws-aws-sdk-go-v2-dev ruby-aws-sdk-core)
dpkg --status "${packages[@]}" >/dev/null 2>&1 || install_packages "${packages[@]}"
mkdir -p "$installed"
installed=$(realpath "$installed")

python3 -m venv "$installed/python" || not_run "python3 with venv is missing"
"$installed/python/bin/pip" install --quiet --disable-pip-version-check boto3 || not_run "pip failed"

cp "$here/sdks/javascript.mjs" "$installed"
npm install --silent --no-audit --no-fund --prefix "$installed" aws-sdk@2 @aws-sdk/client-dynamodb@3 || not_run "npm failed"

GO111MODULE=off GOPATH=/usr/share/gocode go build -o "$installed/go" "$here/sdks/main.go"

cpp=$installed/cpp
[ -d "$cpp" ] || micromamba create --quiet --yes --prefix "$cpp" --channel conda-forge aws-sdk-cpp || not_run "micromamba failed"
g++ -std=c++17 -o "$installed/forked" "$here/sdks/forked.cpp" -I "$cpp/include" -L "$cpp/lib" -Wl,-rpath,"$cpp/lib" \
    -laws-cpp-sdk-core -laws-crt-cpp

PYTHONPATH=$here/../migrate TMPDIR=$installed exec "$installed/python/bin/python" -B "$here/sdks.py" "$installed"
