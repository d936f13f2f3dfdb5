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
log=$(mktemp) work=$(mktemp -d)
node=
clean_up() {
  if [ -n "$node" ]; then kill "$node" 2>/dev/null || true; fi
  rm -rf "$log" "$work"
  dpkg --purge ringdove
  deluser --quiet ringdove
}
trap clean_up EXIT

unit=/lib/systemd/system/ringdove.service
systemd-analyze verify "$unit"
command=$(sed -n 's/^ExecStart=//p' "$unit")
user=$(sed -n 's/^User=//p' "$unit")
# systemd creates the state directory for the unit's user. A temporary directory stands in for it here.
[ "$(sed -n 's/^WorkingDirectory=//p' "$unit")" = "/var/lib/$(sed -n 's/^StateDirectory=//p' "$unit")" ]
chown "$user:" "$work"
# The node gets a network of its own, because the default ports may be in use.
env --chdir "$work" unshare --net sh -c 'ip link set lo up && exec "$@"' sh \
  setpriv --reuid "$user" --regid "$user" --clear-groups $command >"$log" 2>&1 &
node=$!
for _ in $(seq 100); do
  if grep -q '^ringdove ready' "$log"; then
    grep '^ringdove ready' "$log"
    kill "$node"
    wait "$node"
    node=
    [ -d "$work/ringdove-7379/journal" ]
    echo "the package works"
    exit 0
  fi
  sleep 0.1
done
cat "$log" >&2
exit 1
