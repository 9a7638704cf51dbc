#!/bin/bash
# Prints the throughput of a tunnel beside that of `ssh -J`, and the times of Ansible's `ping`, a scrape and a tenant's list beside Incus's.
# packages: ansible-core busybox libcap2-bin jq openssh-client umoci zstd
# fixtures: incus incus-plugin python-image system-rootfs
# programs: release
. "$(dirname "$0")/lib.sh"

# The figures never fail the journey.
copy_mib=256 pings=20 node=198.18.8.11
mkdir home incus
export HOME=$work/home INCUS_DIR=$work/incus PATH=$bin:$PATH:$fixtures/incus/usr/bin LC_ALL=C.UTF-8

# medians FIRST SECOND: runs two functions in turn, five times. Stores their median times in milliseconds in `$ours` and `$theirs`.
medians() {
    local round side start
    rm -f ./*.ms
    for round in 1 2 3 4 5; do
        sleep "${pause_s:-0}"
        for side; do
            start=${EPOCHREALTIME/[.,]/}
            "$side" </dev/null >"$side.log" 2>&1 || { cat "$side.log"; return 1; }
            echo $(((${EPOCHREALTIME/[.,]/} - start) / 1000)) >>"$side.ms"
        done
    done
    ours=$(sort --numeric-sort "$1.ms" | sed -n 3p) theirs=$(sort --numeric-sort "$2.ms" | sed -n 3p)
}
ratio() { awk "BEGIN { printf \"%.2f\", $1 / $2 }"; }

step "One node of ACP with an SSH server, and one of Incus"
start_site
start_nodes 1
run on n1 ip address add $node/24 dev eth1
ssh-keygen -q -t ed25519 -N '' -f key
# Installing OpenSSH's server would start it on the host.
mkdir -p jump/{run/sshd,dev} && tar --directory jump --extract --file "$fixtures/system-rootfs/rootfs.tar.zst"
[ -c jump/dev/null ] || cp --archive /dev/null jump/dev
install -D key.pub jump/root/.ssh/authorized_keys && cp key jump/key
on n1 chroot jump /usr/sbin/sshd -h /key -o UsePAM=no -o ListenAddress=$node -o PidFile=/sshd.pid
serve client unshare --mount --pid --kill-child --mount-proc bash "$journeys/twenty-tasks/incusd.sh" "$fixtures/incus"
unshare=$!
trap 'status=$?; set +e; kill $(<jump/sshd.pid); incus stop --all --project shop --force
    incus admin shutdown --timeout 30 || kill -KILL $unshare; (exit $status); finish' EXIT
run incus admin waitready --timeout 300
run incus admin init --minimal </dev/null
run incus config set core.https_address 127.0.0.1:8443
run incus project create shop -c features.images=false -c features.profiles=false </dev/null
mkdir tenant
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=tenant \
    -keyout tenant/client.key -out tenant/client.crt 2>openssl.log
run incus config trust add-certificate tenant/client.crt --restricted --projects shop
# tenant COMMAND...: runs a command on the client, where Incus is reached over TLS, as ACP is.
tenant() { at client env INCUS_CONF="$work/tenant" "$@"; }
run tenant incus remote add site https://127.0.0.1:8443 --accept-certificate --project shop
run acpctl user create laptop --service --may write
acpctl key create laptop --user laptop --scope write | install -m 600 /dev/stdin api.key
at client acpctl --key-file api.key login $node --fingerprint "$(acpctl -o json web | jq --raw-output .fingerprint)"

step "SSH to a system container, through a tunnel and through a jump host"
cp "$fixtures/system-rootfs/rootfs.tar.zst" .
run acpctl --context local run "$work/rootfs.tar.zst" box --key "$work/key.pub"
run acpctl --context local grant create box --users laptop --may exec --systems box
guest=$(at client acpctl -o json show box | jq --raw-output .spec.nics.default.address)
printf '%s\n' 'User root' "IdentityFile $work/key" "UserKnownHostsFile $work/known_hosts" 'StrictHostKeyChecking accept-new' >ssh_config
download() { test "$(at client ssh -F ssh_config "$@" "$guest" head --bytes ${copy_mib}M /dev/zero | wc --bytes)" = $((copy_mib << 20)); }
by_tunnel() { download -o 'ProxyCommand=acpctl tunnel box 22'; }
by_jump() { download -J $node; }
eventually at client acpctl tunnel box 22 --check
medians by_tunnel by_jump
figures=("$copy_mib MiB: tunnel $ours ms, ssh -J $theirs ms; $(ratio "$theirs" "$ours") of its throughput (target: at least 0.5)")

step "The same container for both, and $pings times ping with pipelining"
run at client acpctl image import python "$fixtures/python-image/python.tar"
run at client acpctl run python app --command 'sleep 3600'
mkdir oci && tar --directory oci --extract --file "$fixtures/python-image/python.tar"
umoci unpack --image oci:1 tree
mkdir -p tree/rootfs/{sbin,proc,sys,dev}
printf '#!/bin/sh\nexec sleep 3600\n' | install /dev/stdin tree/rootfs/sbin/init
printf 'architecture: %s\ncreation_date: 1\n' "$(uname -m)" >tree/metadata.yaml
tar --directory tree --create --file incus-python.tar metadata.yaml rootfs
run incus --quiet image import incus-python.tar --alias python
run incus --quiet --project shop launch python app </dev/null
ansible-galaxy collection install "$journeys/../../tools/ansible" </dev/null 2>&1 | cat >galaxy.log
install -D -t connection_plugins "$fixtures/incus-plugin/incus.py"
echo 'plugin: acp.cluster.systems' >acp.yml
jq --null-input "[{hosts: \"app\", gather_facts: false, tasks: [range($pings) | {ping: null}]}]" >ping.yml
play() { tenant ansible-playbook -e ansible_pipelining=true -e ansible_python_interpreter=/usr/bin/python3 "$@" ping.yml; }
with_acp() { play -i acp.yml; }
with_incus() { play -i app, --connection incus -e ansible_incus_remote=site -e ansible_incus_project=shop; }
medians with_acp with_incus
figures+=("$pings pings: ACP $ours ms, Incus $theirs ms; $(ratio "$ours" "$theirs") of its time (target: at most 1.0)")
run incus --project shop delete --force app

step "A project with 100 running containers in both, and a scrape over TLS"
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
mkdir -p small/rootfs/{sbin,proc,sys,dev} && tar --directory small/rootfs --extract --file base.tar
cp tree/metadata.yaml small && cp tree/rootfs/sbin/init small/rootfs/sbin && tar --directory small --create --file incus-box.tar .
run acpctl --context local --yes grant delete box
run acpctl --context local --yes delete box app --force
run acpctl --context local project create shop
run acpctl --context local image import box.shop "$work/box.tar"
run incus --quiet image import incus-box.tar --alias box
seq 100 >numbers
xargs --max-procs 4 --arg-file numbers -I NUMBER incus --quiet --project shop launch box sNUMBER >incus-created.log &
on n1 xargs --max-procs 4 --arg-file "$work/numbers" -I NUMBER \
    acpctl --context local run box.shop sNUMBER.shop --memory 32MiB --size 16MiB --stop-timeout 1s >created.log
wait $!
acpctl --context local key create tenant --scope write --projects shop | install -m 600 /dev/stdin tenant.key
install -m 600 <(echo "Authorization: Bearer $(cat api.key)") header
scrape() { at client curl --fail --silent --show-error --insecure "${@:2}" | grep "^$1" | grep --count 'shop"' | grep '^[0-9][0-9][0-9]'; }
scrape_acp() { scrape acp_system_memory_used_bytes --header @header https://$node:9943/metrics; }
scrape_incus() { scrape incus_memory_MemTotal_bytes --cert tenant/client.crt --key tenant/client.key 'https://127.0.0.1:8443/1.0/metrics?project=shop'; }
eventually scrape_acp
# Incus repeats its last answer for 8 s, and Prometheus asks every 15 s.
pause_s=9 medians scrape_acp scrape_incus
figures+=("scrape of 100 systems: ACP $ours ms, Incus $theirs ms; $(ratio "$ours" "$theirs") of its time (target: at most 1.0)")

step "The tenant lists these among 1,000, over TLS"
create_others() {
    local number
    for number in $(seq 900); do
        printf '%s\n' 'url = http://127.0.0.1:9933/v1/systems?wait=false' "header = @$work/header" fail \
            "json = {\"name\":\"other$number\",\"spec\":{}}" next
    done | sed '$d' >others
    on n1 curl --silent --show-error --fail-early --config "$work/others" >created.log
}
run create_others
seq 900 | xargs --max-procs 4 -I NUMBER incus --quiet create --empty otherNUMBER >created.log
at client acpctl --key-file tenant.key login $node --name tenant
list_acp() { test "$(at client acpctl list | grep --count " ready ")" = 100; }
# The default columns make Incus ask each container, so only its stored ones are compared too.
list_with() { test "$(tenant incus list site: "$@" | grep --count RUNNING)" = 100; }
list_incus() { list_with; }
list_incus_fast() { list_with --fast; }
for peer in list_incus list_incus_fast; do
    medians list_acp $peer
    figures+=("list of 100 among 1,000: ACP $ours ms, $peer $theirs ms; $(ratio "$ours" "$theirs") of its time (target: at most 1.0)")
done

step "Results"
printf '%s\n' "${figures[@]}"
