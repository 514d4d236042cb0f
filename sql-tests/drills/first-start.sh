# The first start of the image's trial database, for the drills that run it. They set `$trial_host`.
password="it's \$a \\ secret"
settings=(POSTGRES_USER=Ann "POSTGRES_PASSWORD=$password" 'POSTGRES_DB=my shop')
as() { PGPASSWORD=$2 sql "host=$trial_host port=5432 dbname='my shop' user=$1 sslmode=$3" -w -c "$4"; }

# One file of each kind. Their rows add up to 6.
write_first_start_files() { # folder
    mkdir "$1"
    printf '%s\n' 'CREATE TABLE t (id int PRIMARY KEY);' 'COPY t FROM stdin;' 1 '\.' >"$1/1.sql"
    echo 'INSERT INTO t VALUES (2);' | gzip >"$1/2.sql.gz"
    echo '[ -n "$UNSET" ] || psql -U "$POSTGRES_USER" -d "$POSTGRES_DB" -c "INSERT INTO t VALUES (3)"' >"$1/3.sh"
}

serves_by_password() { # the sum of the rows
    local mode
    for mode in disable require; do
        expect "$1" "$(as Ann "$password" $mode 'SELECT sum(id) FROM t')"
        fails_with 'password authentication failed' as Ann wrong $mode 'SELECT 1'
        fails_with 'no password supplied' as Ann '' $mode 'SELECT 1'
        fails_with 'no password supplied' as root '' $mode 'SELECT 1'
    done
}
