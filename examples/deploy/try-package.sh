#!/usr/bin/env bash
# Installs the Debian package $1, runs the systemd unit's command as the unit's user, and purges the package again.
# Needs root. The script refuses to run if ringdove is already installed, because the cleanup would remove that
# installation.
set -euo pipefail
package=${1:?usage: try-package.sh PACKAGE}

if dpkg -s ringdove >/dev/null 2>&1; then
  echo "ringdove is installed here already" >&2
  exit 1
fi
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
# Let the system choose the ports, because the default ports may be in use.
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
