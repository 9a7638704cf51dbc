#!/bin/bash
# A Debian server that OpenTofu has destroyed comes back with its files, host key and TPM. A full pool keeps the bin.
# packages: jq openssh-client e2fsprogs
# fixtures: cloud-disk
# programs: terraform-provider-acp
. "$(dirname "$0")/lib.sh"

program=$(command -v tofu || command -v terraform) || { echo 'Neither tofu nor terraform is in PATH'; exit 1; }
install -D -t ".terraform.d/plugins/acp.internal/acp/acp/0.1.0/linux_$(dpkg --print-architecture)" "$target/debug/terraform-provider-acp"
touch empty.tfrc

# tofu DIRECTORY ARGUMENT...
tofu() {
    on n1 env HOME="$work" TF_CLI_CONFIG_FILE="$work/empty.tfrc" TF_CLI_ARGS=-no-color CHECKPOINT_DISABLE=1 \
        ACP_URL=http://127.0.0.1:9933 ACP_KEY_FILE="$work/api-key" "$program" -chdir="$work/$1" "${@:2}"
}

# configure DIRECTORY: writes the resources on standard input to its configuration.
configure() {
    mkdir -p "$1"
    printf 'terraform {\n  required_providers {\n    acp = { source = "acp.internal/acp/acp" }\n  }\n}\n' >"$1/provider.tf"
    tee "$1/main.tf"
}

# refused PATTERN COMMAND...: succeeds if the command fails with this message. OpenTofu wraps its lines.
refused() {
    not "${@:2}" >refusal.log 2>&1 || { cat refusal.log; return 1; }
    tr -s ' \n' ' ' <refusal.log | grep --only-matching -- "$1" || { cat refusal.log; return 1; }
}

# OpenSSH stores the first host key of `web`, and compares that of `web-old` with it.
cat >ssh_config <<END
Host web-old
    HostKeyAlias web
    StrictHostKeyChecking yes
Host *
    User debian
    IdentityFile $work/key
    UserKnownHostsFile $work/known_hosts
    StrictHostKeyChecking accept-new
    ProxyCommand $bin/acpctl --run-dir $work/lab/n1/run tunnel %h 22
    BatchMode yes
    ConnectTimeout 120
END
ssh() { timeout --foreground $limit_s ssh -F ssh_config "$@"; }

is_healthy() { prints 'All is well' acpctl health; }
field() { acpctl -o json show "$1" | jq --exit-status --raw-output "$2"; }
is_in_bin() { acpctl trash list | grep --extended-regexp "(^| )$1( |\$)"; }

step "One node, and a small file system for later"
truncate --size 400M small.img
mkfs.ext4 -q -m 0 small.img
mkdir small
mount -o loop small.img small
trap 'status=$?; set +e; umount --lazy "$work/small"; (exit $status); finish' EXIT
run lab up --nodes 1 --bin-dir "$bin"
(umask 077 && acpctl key create tofu --scope admin >api-key)
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"

step "OpenTofu creates a server with a TPM"
configure site <<'END'
variable "running" { default = true }

resource "acp_system" "web" {
  name         = "web"
  running      = var.running
  memory_bytes = "1GiB"
  disks        = { root = { image = "debian" } }
  nics         = { lan = { network = "default" } }
  vm           = { tpm = true, cloud_init = { keys = [trimspace(file("../key.pub"))] } }
}
END
run tofu site init >/dev/null
run prints '1 added' tofu site apply -auto-approve
run is_healthy

step "While it boots: a saved plan does not detach a disk that was added later"
# database LABEL ATTRIBUTE
database() {
    configure data <<END
resource "acp_system" "$1" {
  name  = "db"
  disks = { root = { image = "demo" } }
  $2
}
END
}
database db ''
run tofu data init >/dev/null
run prints '1 added' tofu data apply -auto-approve
db=$(field db .uid)
database db 'cpus = 2'
run prints '1 to change' tofu data plan -out saved
run acpctl set db --disk late,size=1MiB
run refused 'changed after the plan was made' tofu data apply saved
run field db '.spec | .cpus == 1 and .disks.late != null'

step "A new label without a moved block: a protected system fails the plan"
database db 'protected = true
  lifecycle { ignore_changes = [disks] }'
run prints '1 changed' tofu data apply -auto-approve
run field db '.spec.disks.late != null'
run refused 'is protected against deletion' tofu data destroy -auto-approve
database renamed ''
run refused 'is protected against deletion' tofu data plan
run test "$(field db .uid)" = "$db"

step "Without protection, it is in the recycle bin"
run acpctl unprotect db
# OpenTofu deletes and creates at the same time, so the creation can fail because the name is still taken.
run tofu data apply -auto-approve || run tofu data apply -auto-approve
run test "$(field db .uid)" != "$db"
run acpctl undelete db --as db-old
run field db-old ".uid == \"$db\""

step "purge_on_destroy skips the recycle bin"
database renamed 'purge_on_destroy = true'
run prints '1 changed' tofu data apply -auto-approve
run prints '1 destroyed' tofu data destroy -auto-approve
run not acpctl undelete db
eventually not prints default/db-root-2 acpctl volume list
run is_healthy

step "Write files, and put a secret into the TPM"
mkdir files
head --bytes 4M /dev/urandom >files/report
cp "$journeys/undelete/tpm.py" files
secret=$(openssl rand -hex 16)
eventually ssh -n web true
tar --create files | run ssh web "tar --extract && sudo python3 files/tpm.py write $secret && sync"
identity='[.uid, .spec.nics.lan.mac, .spec.nics.lan.address] | join(" ")'
before=$(field web "$identity")
run is_healthy

step "Destroy it, and apply again"
run prints '1 destroyed' tofu site destroy -auto-approve
run is_in_bin web
run is_healthy
run prints '1 added' tofu site apply -auto-approve -var running=false
run is_healthy

step "The node loses power, and starts again"
run lab restart n1
eventually is_healthy
run is_in_bin web
run prints '1 changed' tofu site apply -auto-approve

step "The old server comes back under another name"
run refused '--as' acpctl undelete web
run acpctl undelete web --as web-old --start
run test "$(field web-old "$identity")" = "$before"
run is_healthy
eventually ssh -n web-old true
mkdir restored
run ssh -n web-old 'tar --create files' | tar --extract --directory restored
run diff --recursive files restored/files
run prints "^$secret$" ssh -n web-old 'sudo python3 files/tpm.py read'

step "Its successor has another host key, none of the files, and an empty TPM"
eventually ssh -n -o HostKeyAlias=successor web true
run refused 'HOST IDENTIFICATION HAS CHANGED' ssh -n web true
# The error means that the index is not defined.
run refused 'TPM error 0x28b' ssh -o HostKeyAlias=successor web 'test ! -e files && sudo python3 - read' <files/tpm.py
run tofu site plan -detailed-exitcode
run is_healthy
run acpctl stop web web-old --force

step "A small pool has a system and a volume in the recycle bin"
# start_writer NAME MIB: starts a guest that writes this much to a disk in the small pool.
start_writer() {
    printf '#!/bin/sh\ndd if=/dev/urandom of=/dev/vdb bs=1M count=%s conv=fsync\necho "dd ended with $?"\n' "$2" >"$1.sh"
    run acpctl run demo "$1" --disk data,pool=small,size=256MiB --user-data "$work/$1.sh"
}
wait_for_writer() {
    eventually prints 'dd ended with' acpctl logs "$1" >/dev/null
    run prints 'dd ended with 0' acpctl logs "$1"
}
install -d -o "$(stat --format %u lab/n1/state/storage)" small/pool
run acpctl pool create small --source "$work/small/pool" --reserve 32MiB
start_writer oldest 160
wait_for_writer oldest
run acpctl delete oldest --force
head --bytes 16M /dev/urandom >newest
qemu-img convert -O qcow2 newest newest.qcow2
run acpctl volume upload "$work/newest.qcow2" small/newest
run acpctl volume delete small/newest
run is_in_bin oldest
run is_healthy

step "A guest writes more than is free: it is paused, the bin stays, and health names its space"
run test "$(df --block-size 1M --output=avail small | tail -n 1)" -lt 220
start_writer writer 220
eventually prints 'small.*recycle bin holds.*acpctl trash purge' acpctl health
eventually prints 'writer.*paused' acpctl list
run is_in_bin oldest

step "After a purge, the guest continues, and no write has failed"
run acpctl --yes trash purge oldest
wait_for_writer writer

step "The newer entry is still there"
run acpctl undelete small/newest
run acpctl volume download small/newest "$work/downloaded"
run qemu-img compare newest downloaded
