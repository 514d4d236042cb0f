# Debian's slapd on loopback. Drills source this file. The package is unpacked once for each machine, and not installed.
#
#   start_slapd DIR PORT CA_DIR     ldap:// with StartTLS at PORT, and ldaps:// at PORT + 1. CA_DIR/ca.crt signs its
#                                   certificate for localhost and 127.0.0.1, and is made if it is missing.
#   add_ldap_user NAME PASSWORD [OU]   uid=NAME,ou=people,dc=example, or below ou=OU within it
#   stop_slapd                      call it from `end_others`. After it, start_slapd finds the same entries in DIR.
#
# Only cn=reader,dc=example with the password `reader-secret` may search. So a rule is, in one line:
#
#   hostssl all ann all ldap ldapurl="ldaps://localhost:PORT+1/ou=people,dc=example?uid?sub" cafile=CA_DIR/ca.crt
#       ldapbinddn="cn=reader,dc=example" ldapbindpasswd=reader-secret
slapd_home=${XDG_CACHE_HOME:-$HOME/.cache}/meridian/slapd
slapd_certs=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../deploy" && pwd)/certs
slapd_pid=

fetch_slapd() {
    [ ! -d "$slapd_home" ] || return 0
    local new=$slapd_home.$$ packages package
    mkdir -p "$new"
    # The names of these libraries differ between Debian's releases.
    packages=$(apt-cache depends slapd | awk '$1 == "Depends:" && $2 ~ /^lib(ldap|ltdl|wrap|sasl)/ { print $2 }')
    (cd "$new" && apt-get download -qq slapd ldap-utils $packages 2>log) ||
        { cat "$new/log" >&2; rm -r "$new"; echo "could not fetch slapd; try apt-get update" >&2; return 1; }
    for package in "$new"/*.deb; do dpkg -x "$package" "$new" && rm "$package"; done
    # Another drill may have been faster.
    mv -T "$new" "$slapd_home" 2>/dev/null || rm -r "$new"
}

slapd_libraries() { echo "$slapd_home"/usr/lib/*-linux-gnu*; }

# Runs a tool of ldap-utils as the directory's administrator.
as_ldap_admin() { # tool, arguments
    LD_LIBRARY_PATH=$(slapd_libraries) LDAPNOINIT=1 "$slapd_home/usr/bin/$1" -x -H "ldap://127.0.0.1:$slapd_port" \
        -D cn=admin,dc=example -w admin-secret "${@:2}"
}

start_slapd() { # folder, port, folder of the authority
    fetch_slapd
    local dir is_new=
    dir=$(realpath -m "$1") slapd_port=$2
    if [ ! -d "$dir/db" ]; then
        is_new=yes
        mkdir -p "$dir/db"
        [ -e "$3/ca.crt" ] || "$slapd_certs" "$3" ca >/dev/null
        cp "$3/ca.crt" "$3/ca.key" "$dir"
        "$slapd_certs" "$dir" node localhost 127.0.0.1 >/dev/null
    fi
    # Like Active Directory, it takes a name with an empty password for an anonymous bind.
    cat >"$dir/slapd.conf" <<EOF
include $slapd_home/etc/ldap/schema/core.schema
include $slapd_home/etc/ldap/schema/cosine.schema
include $slapd_home/etc/ldap/schema/inetorgperson.schema
modulepath $slapd_home/usr/lib/ldap
moduleload back_mdb.so
allow bind_anon_dn
TLSCertificateFile $dir/node.crt
TLSCertificateKeyFile $dir/node.key
database mdb
dbnosync
directory $dir/db
suffix dc=example
rootdn cn=admin,dc=example
rootpw admin-secret
access to attrs=userPassword by anonymous auth
access to * by dn.exact=cn=reader,dc=example read by anonymous auth
EOF
    LD_LIBRARY_PATH=$(slapd_libraries) "$slapd_home/usr/sbin/slapd" -d stats -f "$dir/slapd.conf" \
        -h "ldap://127.0.0.1:$2 ldaps://127.0.0.1:$(($2 + 1))" 2>>"$dir/log" &
    slapd_pid=$!
    for _ in $(seq 600); do
        if as_ldap_admin ldapwhoami >/dev/null 2>&1 || ! kill -0 $slapd_pid 2>/dev/null; then break; fi
        sleep 0.1
    done
    as_ldap_admin ldapwhoami >/dev/null || { tail "$dir/log" >&2; return 1; }
    [ -z "$is_new" ] || as_ldap_admin ldapadd >/dev/null <<'EOF'
dn: dc=example
objectClass: domain

dn: ou=people,dc=example
objectClass: organizationalUnit

dn: cn=reader,dc=example
objectClass: person
sn: reader
userPassword: reader-secret
EOF
}

add_ldap_user() { # name, password, organizational unit
    local parent=${3:+ou=$3,}ou=people,dc=example
    # The status 68 says that the unit is there already.
    printf 'dn: %s\nobjectClass: organizationalUnit\n' "$parent" | as_ldap_admin ldapadd >/dev/null 2>&1 || [ $? = 68 ]
    as_ldap_admin ldapadd >/dev/null <<EOF
dn: uid=${1//,/\\,},$parent
objectClass: inetOrgPerson
cn: $1
sn: $1
mail: $1@example.com
userPassword: $2
EOF
}

stop_slapd() {
    [ -n "$slapd_pid" ] || return 0
    # A drill may have stopped it, to play a silent directory.
    kill -CONT $slapd_pid 2>/dev/null && kill $slapd_pid && wait $slapd_pid || true
    slapd_pid=
}
