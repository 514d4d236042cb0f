# Docker builds the image, and runs its trial database. Clients come from outside the machine, through a published port.
. "$root/sql-tests/drills/first-start.sh"
trial_host=10.0.0.1

docker() { on 1 "docker ${*@Q}"; }
save_journal() { docker logs trial &>trial.log </dev/null; on 1 journalctl -u docker >docker.log </dev/null; }
state() { docker inspect --format "{{.State.$1}}" trial </dev/null; }
has_started() { [ "$(state Health.Status)" != starting ]; }
# Compose starts a database's clients once it is healthy, so the first query after this must succeed.
await_health() { patiently has_started && expect healthy "$(state Health.Status)"; }
run_trial() {
    docker run --detach --name trial "${settings[@]/#/--env=}" --publish 5432:5432 --volume rows:/var/lib/postgresql/data \
        --volume /root/first:/docker-entrypoint-initdb.d:ro "$image" >/dev/null </dev/null
    await_health
}

CPUS=2 guest start 1
on 1 systemctl start docker </dev/null
say "docker build"
# The files are put together here, since that takes the emulated machine minutes.
CONTEXT=context "$root/deploy/oci/build" "$binary"
tar -C context -c . | docker build --tag "$image" --file Containerfile - >build.log

say "docker run"
fails_with 'set POSTGRES_PASSWORD' docker run --rm "$image" </dev/null
write_first_start_files first
chmod -R a+rX first
guest put 1 /root first
run_trial
serves_by_password 6

say "a new container on the same volume"
as Ann "$password" prefer 'INSERT INTO t VALUES (10)'
# Docker's own 10 s are too few for an emulated node.
docker stop --time 120 trial >/dev/null </dev/null
expect 0 "$(state ExitCode)"
docker rm --volumes trial >/dev/null </dev/null
run_trial
serves_by_password 16

say "a restart after docker kill"
as Ann "$password" prefer 'INSERT INTO t VALUES (100)'
docker kill trial >/dev/null </dev/null
docker start trial >/dev/null </dev/null
await_health
serves_by_password 116

say pgbench
pgbench() { PGPASSWORD=$password near pgbench --host $trial_host --username Ann "$@" 'my shop'; }
pgbench --initialize --quiet
pgbench --transactions 50 | grep -F 'actually processed: 50/50'
say "one docker run gives a database that turns healthy, asks for passwords, and keeps its rows"
