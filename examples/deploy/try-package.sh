#!/usr/bin/env bash
# Builds the Debian package, installs it, runs what its unit runs, as the unit's user, and removes it. Needs root and
# `cargo install --locked cargo-deb`. It leaves the machine as it was, so it refuses one on which ringdove is installed.
set -euo pipefail
cd "$(dirname "$0")/../.."

if dpkg -s ringdove >/dev/null 2>&1; then
  echo "ringdove is installed here already" >&2
  exit 1
fi
package=$(cargo deb --locked --quiet "$@")
dpkg -i "$package"
log=$(mktemp)
node=
clean_up() {
  if [ -n "$node" ]; then kill "$node" 2>/dev/null || true; fi
  rm -f "$log"
  dpkg --purge ringdove
  deluser --quiet ringdove
}
trap clean_up EXIT

unit=/lib/systemd/system/ringdove.service
systemd-analyze verify "$unit"
command=$(sed -n 's/^ExecStart=//p' "$unit")
user=$(sed -n 's/^User=//p' "$unit")
# Free ports, as the usual ones may be taken here.
export RINGDOVE_RESP=127.0.0.1:0 RINGDOVE_QUIC=127.0.0.1:0 RINGDOVE_ADMIN=127.0.0.1:0
setpriv --reuid "$user" --regid "$user" --clear-groups $command >"$log" 2>&1 &
node=$!
for _ in $(seq 100); do
  if grep -q '^ringdove ready' "$log"; then
    grep '^ringdove ready' "$log"
    kill "$node"
    wait "$node"
    node=
    echo "the package works"
    exit 0
  fi
  sleep 0.1
done
cat "$log" >&2
exit 1
