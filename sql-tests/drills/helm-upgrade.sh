# The second form of the drill `helm`. A cluster of 0.5's manifest gets today's by `kubectl apply`, and must stay on UTC.
released() { git -C "$root" show "c65fd6b:$1"; }
in_node() { # ordinal, a filter that gives the command
    (run_pod "1$1" "meridian-$1" "$(jq ".containers[0] |= (.command = $2 | .args = [])" "pod$1.json")")
}
has_image() { [ "$(kubectl get pod "meridian-$1" -o 'jsonpath={.spec.containers[0].image}')" = "$2" ]; }
# The controller replaces the next pod once this one is ready.
report_ready() { # ordinal
    patiently is_settled "$1"
    kubectl patch pod "meridian-$1" --subresource status --type merge \
        -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}'
}

# This machine's own clock may have no daemon. So the old pods get UTC from a time master, and the new ones ask a chronyd
# that the drill starts. With -x, that never sets the clock.
install "$earlier" image/root/usr/bin/meridian-0.5
# That release links the C++ library dynamically.
ldd "$earlier" | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "image/root$library"; done
"$earlier" time-master --listen "$(at 3)" 2>master.log &
pids[7]=$!
"$chronyd" -x -d -u root 'local stratum 1' 'port 0' "cmdport $((port + 4))" 'bindcmdaddress 127.0.0.1' 'bindcmdaddress /' \
    "pidfile $folder/chronyd.pid" 2>chronyd.log &
pids[8]=$!
as_released='.command = ["meridian-0.5"] | .args |= map(select(startswith("--clock") | not)) + ["--time-masters='$(at 3)'"]'
with_chronyd='.env += [{name: "MERIDIAN_CHRONYD", value: "'$(at 4)'"}]'

released deploy/certs | install -D /dev/stdin deploy/certs
released deploy/kubernetes/meridian.yaml >released.yaml
eval "$(sed -En 's/^#   (deploy\/certs|kubectl create)/\1/p' released.yaml)"
ln -s certs root
kubectl apply -f released.yaml
for n in 0 1 2; do start_node $n "$as_released"; done
patiently in_node 0 '["meridian-0.5", "init"]'
for n in 0 1 2; do report_ready $n; done
ask 'CREATE TABLE t AS SELECT generate_series(1, 1000) AS id'

kubectl apply --validate=strict --warnings-as-errors -f "$root/deploy/kubernetes/meridian.yaml"
for n in 2 1 0; do
    patiently has_image $n "meridian:$("$binary" version | cut -d' ' -f2)"
    in_node $n '["meridian-0.5"] + .lifecycle.preStop.exec.command[1:]'
    kill "${pids[n + 3]}"
    wait "${pids[n + 3]}"
    start_node $n "$with_chronyd"
    report_ready $n
    ask "INSERT INTO t VALUES (-$n)"
done
expect 5 "$(ask 'SHOW CLUSTER SETTING version')"
ask 'SET CLUSTER SETTING version = 6'
patiently eval '[ "$(ask "SHOW CLUSTER SETTING version")" = 6 ]'
expect 'source: utc' "$(in_node 0 '["meridian", "clock", "source"]')"
expect 1003 "$(ask 'SELECT count(*) FROM t')"

in_node 0 '["meridian", "clock", "source", "cluster"]' | grep '^source: cluster'
echo "today's manifest upgrades a cluster of 0.5's, which keeps its rows, and UTC until the operator changes that"
