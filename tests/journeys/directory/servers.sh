# Directories on the site's router. All people have the password `$secret`, and both servers the certificate ca.crt.
secret=Pass-1234-word
samba-tool() { at router samba-tool "$@" --configfile "$work/ad/etc/smb.conf"; }

# Starts OpenLDAP with eve, and with anna and tom in the group developers. The file pw has the password of its admin.
start_slapd() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=directory -addext subjectAltName=IP:$router -keyout ca.key -out ca.crt 2>openssl.log
    mkdir ldap && printf secret >pw
    printf 'include /etc/ldap/schema/%s.schema\n' core cosine inetorgperson >slapd.conf
    printf '%s\n' 'moduleload back_mdb' 'allow bind_anon_dn' "TLSCertificateFile $work/ca.crt" "TLSCertificateKeyFile $work/ca.key" 'database mdb' \
        'suffix dc=example,dc=org' 'rootdn cn=admin,dc=example,dc=org' 'rootpw secret' "directory $work/ldap" >>slapd.conf
    {
        printf 'dn: dc=example,dc=org\nobjectClass: domain\ndc: example\n\n'
        for name in anna tom eve; do
            printf 'dn: uid=%s,dc=example,dc=org\nobjectClass: inetOrgPerson\ncn: %s\nsn: X\nuserPassword: %s\n\n' $name $name $secret
        done
        printf 'dn: cn=developers,dc=example,dc=org\nobjectClass: groupOfNames\n'
        printf 'member: uid=%s,dc=example,dc=org\n' anna tom
    } | slapadd -f slapd.conf
    serve router slapd -d 0 -f slapd.conf -h "ldaps://$router:1636 ldap://$router:1389"
}

# Starts Active Directory with the account acp, and with bob in the group ops, which is in staff. Needs `start_slapd` first.
start_samba() {
    options=("interfaces=$router" 'bind interfaces only=yes' 'server services=ldap' "pid directory=$work/ad" "log file=$work/samba-own.log"
        "ncalrpc dir=$work/ad/rpc" "tls keyfile=$work/ca.key" "tls certfile=$work/ca.crt" 'tls cafile=' 'vfs objects=dfs_samba4 acl_xattr xattr_tdb')
    mkdir -p ad/etc && touch ad/etc/smb.conf
    samba-tool domain provision --targetdir "$work/ad" --realm AD.EXAMPLE.ORG --domain AD --host-name dc --adminpass $secret --dns-backend NONE \
        "${options[@]/#/--option=}" >provision.log 2>&1
    for name in acp bob; do run samba-tool user add $name $secret; done
    for group in staff ops; do run samba-tool group add $group; done
    run samba-tool group addmembers ops bob
    run samba-tool group addmembers staff ops
    serve router samba --interactive --model single --configfile "$work/ad/etc/smb.conf" "${options[@]/#/--option=}" < <(tail -f --pid $$ /dev/null)
    eventually at router env LDAPTLS_CACERT=ca.crt ldapsearch -x -H "ldaps://$router" -s base 1.1
}
