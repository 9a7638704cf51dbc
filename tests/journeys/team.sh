#!/bin/bash
# A developer whose laptop reaches only port 9943 builds machines and a container with OpenTofu, and configures them with Ansible.
# packages: ansible-core jq nftables openssh-client socat openssl ldap-utils slapd samba samba-ad-provision samba-dsdb-modules samba-vfs-modules winbind
# fixtures: cloud-disk python-image
# programs: terraform-provider-acp
. "$(dirname "$0")/lib.sh"
. "$journeys/team/laptop.sh"
. "$journeys/directory/servers.sh"

# Every tool has a syntax that this text would trigger.
motto="@/etc/hostname {{ lookup('pipe', 'touch $work/ran') }} \${path.cwd} %h \$(touch ran) \"ü\""
address_of() { tofu output -json addresses | jq --exit-status --raw-output ".$1"; }
field() { laptop acpctl -o json show "$1" | jq --exit-status --raw-output "$2"; }
# serves SYSTEM ADDRESS: succeeds if the page of that system is at this address.
serves() { test "$(laptop curl --fail --silent --show-error --max-time 60 "http://$2/" | tee /dev/stderr; echo >&2)" = "$1: $motto"; }
# configure NAME: writes the resources on standard input to a new directory.
configure() { mkdir -p "$1" && { sed '/^$/q' home/team/main.tf && cat; } >"$1/main.tf" && tofu -chdir="$work/$1" init >/dev/null; }

step "An empty cluster of three, a laptop on the LAN, OpenLDAP and Active Directory"
start_site
start_nodes 3
connect_laptop
connect router 192.0.2.1 $router
start_slapd
start_samba
run not laptop curl --silent --max-time 1 --output /dev/null telnet://10.200.1.1:9932

step "The admin's set-up"
run acpctl network create lan --uplink eth1
run acpctl project create shop --systems 20 --cpus 32 --memory 64GiB --disk 2TiB --uses network/lan
run acpctl user create ci --service
run acpctl grant create ci --users ci --may write --projects shop
acpctl key create deploy --user ci --scope write | install -m 600 /dev/stdin home/deploy.key
run acpctl provider create corp --ldap "ldaps://$router:1636" --base dc=example,dc=org --bind-user cn=admin,dc=example,dc=org \
    --bind-password @pw --ca @ca.crt
printf $secret >pw
run acpctl provider create ad --ldap "ldaps://$router" --base dc=ad,dc=example,dc=org --bind-user acp@ad.example.org --bind-password @pw \
    --ca @ca.crt
run acpctl grant create developers --groups corp:developers --may write --projects shop
run acpctl metrics setup "$work/monitoring"

step "The tools use the context of acpctl"
cp -r "$journeys/../../docs/examples/team" home
jq --null-input --arg motto "$motto" --arg from "$fixtures" \
    '{$motto, debian: "\($from)/cloud-disk/disk.qcow2", python: "\($from)/python-image/python.tar"}' >home/team/terraform.tfvars.json
run tofu init >/dev/null
run refused 'you are not logged in to a cluster: acpctl login' tofu plan
run laptop acpctl --key-file ../deploy.key login $api --fingerprint "$fingerprint" --name ci
run prints 'key deploy' laptop acpctl whoami

step "OpenTofu creates images, a volume, two machines and a container, and waits for them"
run prints '6 added' tofu apply -auto-approve
run laptop acpctl tunnel web.shop 22 --check
run test "$(address_of edge)" = "$(awk '$4 ~ /^edge/ { print $3 }' leases)"
run test "$(address_of web)" = "$(field web.shop .spec.nics.lan.address)"
run not laptop curl --silent --max-time 1 "telnet://$(address_of web):22"
run tofu plan -detailed-exitcode

step "Ansible configures all three, and a second run changes nothing"
run laptop ansible-playbook -i acp.yml site.yml
run laptop ansible-playbook -i acp.yml site.yml | tee second.log
run test "$(grep --count 'changed=0 .*unreachable=0 .*failed=0' second.log)" = 3
run prints '^edge' laptop acpctl ssh debian@edge.shop cat /srv/index.html

step "curl reads the pages: on the LAN, and through tunnels"
eventually serves edge.shop "$(address_of edge)"
listen web.shop 80 8001
listen edge.shop 80 8002
listen app.shop 8080 8003
eventually serves web.shop 127.0.0.1:8001
run serves edge.shop 127.0.0.1:8002
run serves app.shop 127.0.0.1:8003
# The server of the example queues only five connections.
serve client "${environment[@]}" acpctl exec app.shop -- env --chdir /srv python3 -c 'from http.server import *
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", 8081), SimpleHTTPRequestHandler).serve_forever()' </dev/null
eventually laptop acpctl tunnel app.shop 8081 --check
listen app.shop 8081 8004
run laptop curl --fail --no-progress-meter --parallel --parallel-immediate --parallel-max 80 --output 'page-#1' \
    'http://127.0.0.1:8004/?[1-100]'
run test "$(cat home/team/page-* | grep --only-matching --fixed-strings "app.shop: $motto" | wc -l)" = 100
run not laptop curl --silent "http://$client:8003/"
run prints 'cannot listen on port 8003' laptop acpctl tunnel app.shop 8080 --listen 8003
run prints 'no program listens there' laptop acpctl tunnel app.shop 81 --check
run grep --max-count 1 'closed, [0-9]* bytes sent' tunnel-8003.log
run grep --max-count 1 'tunnel requested.*app.shop.*8080.*deploy' lab/n*/log/network.log

step "On the LAN, the laptop connects, and never a node"
run laptop nft add rule inet laptop output ip daddr "$(address_of edge)" reject
run prints 'this machine must reach its network' laptop acpctl tunnel edge.shop 80 --check

step "The laptop never connects to a guest on a private switch, which can claim any address"
echo '{kind: network, name: switch.shop}' >home/team/switch.yaml
run laptop acpctl apply -f switch.yaml --yes
run laptop acpctl run python spy --command 'sleep 3600' --nic switch,address=none
run prints 'in no network that can be reached' laptop acpctl tunnel spy 1636 --check
run laptop acpctl --yes delete spy --force

step "Hostile texts and facts run nothing, and files arrive unchanged"
run test "$(laptop acpctl exec app.shop -- printenv MOTTO)" = "$motto"
laptop acpctl -o yaml show app.shop >home/team/shown.yaml
version=$(field app.shop .version)
run laptop acpctl apply -f shown.yaml --yes
run test "$(field app.shop .version)" = "$version"
head --bytes 3M /dev/urandom >home/team/random
cp -r "$journeys"/team/{container.yml,library} home/team
run laptop ansible-playbook -i acp.yml container.yml
run cmp home/team/random home/team/fetched
run not prints . find . -name ran -not -path './lab/*'

step "Plans warn about what loses data, and refuse what is impossible or has no effect"
run refused 'user_data: web.shop has run' tofu plan -var 'user_data=#cloud-config'
echo '#cloud-config' >home/team/user-data
run prints 'user_data: web.shop has run' laptop acpctl set web --user-data user-data --plan
run says 'system app.shop is deleted with data.*acpctl undelete app.shop' tofu plan -destroy
run says 'must be replaced' tofu plan -var python=other.tar
run refused 'a volume can only grow' tofu plan -var pages_size=32MiB

step "Waiting ends with the reason, a volume grows but never adopts another, and an image is renamed"
configure trial <<END
variable "image" { default = "tiny.shop" }
variable "wait_for" { default = "address" }
variable "size" { default = "1MiB" }
variable "volume" { default = "spare.shop" }

resource "acp_image" "tiny" {
  name  = var.image
  from  = "$work/tiny.qcow2"
  notes = { description = "Empty" }
}

resource "acp_volume" "spare" {
  name       = var.volume
  size_bytes = var.size
}

resource "acp_system" "idle" {
  name           = "idle.shop"
  type           = "container"
  running        = true
  wait_for       = var.wait_for
  wait_timeout_s = 3
  disks          = { root = { image = "python.shop" }, own = { size_bytes = "64MiB", mount = "/" } }
  nics           = { lan = { network = "default" } }
  container      = { command = "sleep 3600", init = true }
}
END
qemu-img create -q -f qcow2 tiny.qcow2 1M
trial() { tofu -chdir="$work/trial" "$@"; }
run refused 'or a port like "port:22"' trial plan -var wait_for=port:0
run refused 'it exists already' trial apply -auto-approve -var image=python.shop -target acp_image.tiny
run refused 'it exists already' trial apply -auto-approve -var volume=pages.shop
run refused 'cannot connect to port 81 of idle.shop' trial apply -auto-approve -var wait_for=port:81
run prints '1 changed' trial apply -auto-approve -var size=2MiB
run prints 'spare.shop .*2MiB' laptop acpctl volume list
run refused 'name cannot be changed' trial plan -var size=2MiB -var volume=other.shop
run trial state rm acp_volume.spare
run trial import acp_volume.spare default/spare.shop >/dev/null
run trial plan -detailed-exitcode -var size=2048KiB
run prints '0 added, 1 changed, 0 destroyed' trial apply -auto-approve -var size=2MiB -var image=small.shop
run prints '3 destroyed' trial destroy -auto-approve -var size=2MiB
run not prints small.shop laptop acpctl image list
run refused 'acpctl undelete default/spare.shop' trial apply -auto-approve -target acp_volume.spare

step "A developer signs in with OpenLDAP, and creates a key that cannot open tunnels"
run laptop sh -c "echo $secret | acpctl login $api --password anna --name anna"
run prints '^Groups: corp:developers' laptop acpctl whoami
run prints SUCCESS laptop ansible -i acp.yml app.shop -m ping
run tofu -chdir=key init >/dev/null
run prints '1 added' tofu -chdir=key apply -auto-approve
run tofu -chdir=key plan -detailed-exitcode
tofu -chdir=key output -raw secret | install -m 600 /dev/stdin home/reader.key
run prints 'needs the scope exec' laptop acpctl --key-file ../reader.key tunnel edge.shop 80 --check
run prints 'needs the scope exec' laptop env ACP_KEY_FILE=../reader.key ansible -i acp.yml app.shop -m ping
run prints '1 added, 0 changed, 1 destroyed' tofu -chdir=key apply -auto-approve -var scope=operate
run not laptop acpctl --key-file ../reader.key list

step "She undoes the change of a program, and approves that of another"
laptop acpctl key create agent --scope write --mode undoable | install -m 600 /dev/stdin home/agent.key
laptop acpctl key create bot --scope write --mode propose | install -m 600 /dev/stdin home/bot.key
run laptop acpctl --key-file ../agent.key set web --tag role=none
run laptop acpctl --yes undo --by agent --since 1h
run tofu plan -detailed-exitcode
run prints 'acpctl proposal approve' laptop acpctl --key-file ../bot.key firewall create wall
run laptop acpctl --yes proposal approve "$(laptop acpctl -o json proposal list | jq --raw-output '.[].name')"
run laptop acpctl firewall show wall
eventually prints 'projects have no alarms' laptop acpctl health

step "Support signs in with Active Directory, and operates only one system"
run acpctl grant create support --groups ad:staff --may operate --systems web.shop
run laptop sh -c "echo $secret | acpctl login $api --password bob --name bob"
run test "$(laptop acpctl -o json list | jq --raw-output '.[].name')" = web.shop
run prints 'Debian' laptop acpctl logs web >/dev/null
run prints 'needs the scope exec' laptop acpctl tunnel web 22 --check
run refused 'no scope in its project' tofu plan
run acpctl --yes grant delete support
run laptop acpctl context use ci
run prints 'write it in full' laptop ansible localhost -m acp.cluster.object -a 'kind=system name=app state=absent'
run prints app.shop laptop ansible -i acp.yml project_shop --list-hosts

step "Without a context, the settings also reach the guest"
settings=(env XDG_CONFIG_HOME=/nonexistent ACP_URL=$api ACP_FINGERPRINT="$fingerprint" ACP_KEY_FILE=../deploy.key)
run prints SUCCESS laptop "${settings[@]}" ansible -i acp.yml app.shop -m ping
run laptop "${settings[@]}" "$program" plan -detailed-exitcode

step "On a slow line, acpctl status waits longer than on a node"
serve client socat TCP-LISTEN:9943,bind=127.0.0.1,fork,backlog=64 'SYSTEM:sleep 4; exec socat - TCP\:10.200.1.1\:9943'
eventually prints 'LISTEN' at client ss --listening --tcp sport = 9943
run prints '^framework +ready' laptop "${settings[@]}" ACP_URL=https://127.0.0.1:9943 ACP_KEY_FILE="$work/monitoring/acp.key" acpctl status

step "The first node stops answering: all tools use another, also the open tunnel"
run laptop nft insert rule inet laptop output ip daddr 10.200.1.1 drop
run serves web.shop 127.0.0.1:8001
run tofu plan -detailed-exitcode
run laptop ansible -i acp.yml app.shop -m ping
run laptop env ANSIBLE_SSH_EXTRA_ARGS=-Snone ansible -i acp.yml web.shop --user debian -m raw -a true
run prints '"changed": false' laptop ansible localhost -m acp.cluster.power -a 'name=app.shop state=running'

step "The container is replaced, and its pages stay"
run prints '1 added, 0 changed, 1 destroyed' tofu apply -auto-approve -replace acp_system.app
run test "$(laptop acpctl exec app.shop -- cat /srv/index.html)" = "app.shop: $motto"

step "A guest that claims the address of a neighbour does not lead a tunnel there"
neighbour=198.18.8.77
run laptop nft insert rule inet laptop output ip daddr "$(address_of edge)" accept
at router ip address add $neighbour/24 dev switch
serve router socat TCP-LISTEN:8077,bind=$neighbour,fork /dev/null
run at client socat /dev/null TCP:$neighbour:8077,retry=50,interval=0.1
run laptop acpctl ssh debian@edge.shop "sudo ip address add $neighbour/32 dev lo &&
    sudo ip route add 198.18.8.78 dev \$(ip -o route get $router | cut -d ' ' -f 3) src $neighbour && echo >/dev/udp/198.18.8.78/9"
eventually prints "$neighbour" field edge.shop .stats.addresses
run prints 'Connection refused' laptop acpctl tunnel edge.shop 8077 --check
run laptop acpctl tunnel edge.shop 22 --check
run prints 'the setting --subnet' acpctl tunnel edge.shop 22 --check

step "OpenTofu destroys everything. The recycle bin keeps the images that it needs, and their names are free"
run says 'image debian.shop is kept as deleted-.*6 destroyed' tofu destroy -auto-approve
run not laptop acpctl image show debian.shop
run laptop acpctl undelete web.shop
