#!/bin/bash
# A Debian server on the site's LAN survives a live migration, and is restored after the loss of its node.
# packages: openssh-client
# fixtures: cloud-disk
. "$(dirname "$0")/lib.sh"

# The client accepts only the first host key that it sees.
cat >ssh_config <<END
User debian
IdentityFile $work/key
UserKnownHostsFile $work/known_hosts
StrictHostKeyChecking accept-new
BatchMode yes
ConnectTimeout 20
END
ssh() { at client timeout --foreground $limit_s ssh -F ssh_config "$@"; }

step "Three nodes on a LAN that has its own DHCP server"
start_site
start_nodes 3
run acpctl network create lan --uplink eth1

step "Create a server from a cloud image"
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run acpctl system create web --image debian --network lan --key key.pub --on n1 --start
eventually grep ' web ' leases
web=$(awk '$4 == "web" { print $3 }' leases)
eventually ssh -n "$web" true
run prints "^default via $router " ssh -n "$web" ip route

step "Write a file, and take a snapshot"
head --bytes 4M /dev/urandom >report
run ssh "$web" 'cat >report && sync' <report
run acpctl snapshot create web first

step "Migrate the server while an SSH session is open"
mkfifo keyboard
exec {keyboard}<>keyboard
enter() { echo "$1" >&$keyboard; }
serve client ssh -F ssh_config "$web" sh <keyboard
run enter 'session=open; echo "before: $session"'
eventually grep 'before: open' ssh.log
run acpctl system move web n2
run enter 'echo migrated >>report && sync && echo "after: $session"; exit'
eventually grep 'after: open' ssh.log
echo migrated >>report

step "Back it up"
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl backup create nas/web

step "Its node loses power"
run lab kill n2
run not ssh -n "$web" true
eventually prints 'node n2 .*1 system with it.*it is down' acpctl health

step "Restore it on another node: same address, same host key, same file"
run acpctl --yes backup restore nas/web --on n3 --start
eventually ssh -n "$web" true
run ssh -n "$web" cat report >restored
run cmp report restored
