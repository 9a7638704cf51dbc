#!/bin/bash
# People sign in with their accounts of OpenLDAP and of Samba as Active Directory, and lose their access with them.
# packages: openssl ldap-utils slapd samba samba-ad-provision samba-dsdb-modules samba-vfs-modules winbind
. "$(dirname "$0")/lib.sh"
. "$journeys/directory/servers.sh"

# as NAME COMMAND...: runs acpctl with the context of that person.
as() { on n1 env HOME="$work/home-$1" acpctl --context lab "${@:2}"; }
login() {
    on n1 env HOME="$work/home-$1" sh -c 'echo "$2" | acpctl login https://localhost:9943 --fingerprint "$3" --password "$1"' - "$1" "$2" "$fingerprint"
}
change() { at router env LDAPTLS_CACERT=ca.crt ldapmodify -x -H "ldaps://$router:1636" -D cn=admin,dc=example,dc=org -w secret; }

step "A node, and OpenLDAP with a private authority"
start_site
start_nodes 1
run on n1 ip address add 198.18.8.11/24 dev eth1
fingerprint=$(on n1 sh -c 'openssl s_client -connect localhost:9943 2>/dev/null | openssl x509 -outform der | sha256sum' | cut -d' ' -f1)
start_slapd
slapd=${servers[-1]}
acpctl provider create corp --ldap "ldaps://$router:1636" --base dc=example,dc=org --bind-user cn=admin,dc=example,dc=org \
    --bind-password @pw --recheck 2s || :
eventually prints 'its certificate: --ca @FILE' acpctl provider list
run acpctl provider set corp --ca @ca.crt --ldap "ldap://$router:1389"
run acpctl grant create devs --groups corp:developers --may write

step "Only the right password of a granted user works"
run login anna $secret
run prints 'Groups: corp:developers' as anna whoami
run login tom $secret
run prints 'no grant|in no group' login eve $secret
run prints 'password is wrong' login anna wrong
run not login anna ''
run prints 'password is wrong' login 'a*' $secret
run prints 'password is wrong' login 'anna)(uid=anna' $secret

step "Nobody gains by changing their own entry"
run acpctl grant create admins --groups corp:admins --may admin
run prints 'not an address' acpctl user create boss --provider corp --login boss@example.org --may admin
edit() { { printf '%s\n' 'dn: uid=eve,dc=example,dc=org' 'changetype: modify' && printf '%s\n' "$@"; } | run change; }
edit 'add: objectClass' 'objectClass: extensibleObject' - 'replace: cn' 'cn: admins' - 'add: member' 'member: uid=eve,dc=example,dc=org' \
    - 'add: mail' 'mail: anna'
run prints 'no grant|in no group' login eve $secret
run login anna $secret

step "A name that two groups have gives no rights"
printf '%s\n' 'dn: ou=club,dc=example,dc=org' 'changetype: add' 'objectClass: organizationalUnit' '' \
    'dn: cn=admins,ou=club,dc=example,dc=org' 'changetype: add' 'objectClass: groupOfNames' 'member: uid=eve,dc=example,dc=org' '' \
    'dn: cn=admins,dc=example,dc=org' 'changetype: add' 'objectClass: groupOfNames' 'member: cn=admin,dc=example,dc=org' | run change
run prints 'no grant|in no group' login eve $secret
eventually prints 'several groups have that name' acpctl provider list

step "A reset revokes the keys of a user"
run as tom key create of-tom --scope read >/dev/null
run prints 'tom is signed out' acpctl --yes user reset tom
run not prints of-tom acpctl key list
eventually not as tom list
run login tom $secret

step "A frozen directory ends no session, and a changed one does"
run kill -STOP "$slapd"
run prints 'provider corp does not answer' login eve $secret
run as anna list
run kill -CONT "$slapd"
printf 'dn: cn=developers,dc=example,dc=org\nchangetype: modify\ndelete: member\nmember: uid=anna,dc=example,dc=org\n' | run change
printf 'dn: uid=tom,dc=example,dc=org\nchangetype: delete\n' | run change
eventually not as anna list
eventually prints '^tom +suspended' acpctl user list

step "Active Directory, with a nested group"
start_samba
printf $secret >pw
run acpctl provider create ad --ldap "ldaps://$router" --base dc=ad,dc=example,dc=org --bind-user acp@ad.example.org --bind-password @pw \
    --ca @ca.crt --recheck 2s
run acpctl grant create staff --groups ad:staff --may operate
run login bob $secret
run prints 'with the scope operate' as bob whoami
run login bob@ad.example.org $secret
run not prints bob-2 acpctl user list
run samba-tool user disable bob
eventually not as bob list
run prints 'password is wrong' login bob $secret
