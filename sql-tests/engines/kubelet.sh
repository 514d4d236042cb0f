# The chart's three pods under one kubelet, with containerd, kube-proxy and local volumes. Clients use the chart's service.
. "$root/sql-tests/machines/workloads.sh"
export KUBECONFIG=$GUESTS/run/kubernetes/kubeconfig HELM_CACHE_HOME=$folder/cache HELM_CONFIG_HOME=$folder/cache

kubernetes() { "$scripts/kubernetes" "$@"; }
kubectl() { kubernetes ctl "$@"; }
# An update drains and starts three emulated pods in turn, which may take longer than `near` allows.
release() { guest near helm "$1" meridian "$root/deploy/helm/meridian" --wait --timeout 40m "${@:2}" &>>helm.log; }
of_pods() { kubectl get pods --selector app=meridian -o "jsonpath={.items[*].$1}"; }
at_machine() { echo "$cluster"; }
node_ids() { sql "$cluster" -c "SELECT string_agg(node_id::text, ' ' ORDER BY address) FROM meridian.nodes"; }

save_journal() {
    local pod
    # These logs go with the machine.
    cp "$GUESTS"/run/*.log .
    on 1 journalctl -u kubelet -u kube-proxy -u containerd >kubelet.log </dev/null
    kubectl describe pods >pods.log
    kubectl get events >events.log
    for pod in $(kubectl get pods -o name); do
        { kubectl logs --previous "$pod" || true; kubectl logs "$pod" || true; } &>>"${pod#pod/}.log"
    done
}
# A failed liveness probe and a lack of memory also end in a restart.
has_no_crash() {
    expect '0 0 0' "$(of_pods 'status.containerStatuses[0].restartCount')"
    save_journal
    if grep panicked meridian-?.log >&2; then return 1; fi
}

# The image gets the Containerfile's entry point, and a second tag for the update.
load_image() {
    mkdir packed
    (cd "$root" && kubernetes image "$binary") | tar -C packed -x
    local entrypoint
    entrypoint=$(sed -n 's/^ENTRYPOINT //p' "$root/deploy/oci/Containerfile")
    jq --argjson words "$entrypoint" '.config.Entrypoint = $words' packed/image.json >packed/entered.json
    jq '.[0] |= (.Config = "entered.json" | .RepoTags += ["meridian:next"])' packed/manifest.json >manifest.json
    tar -cf image.tar manifest.json -C packed entered.json layer.tar
    kubernetes load image.tar 1 >load.log
    rm -r packed image.tar
}

install_chart() {
    release install --set resources.requests.cpu=300m,resources.requests.memory=300Mi,resources.limits.memory=1Gi
    kubectl wait --for condition=Complete --timeout 10m job/meridian-setup-1 >/dev/null
    # The manual's way to root's certificate.
    eval "$(sed -n '/^    for file in ca.crt/,/^    done/p' "$root/docs/operate/kubernetes.md")"
    local address root_at='user=root dbname=defaultdb'
    address=$(kubectl get service meridian -o 'jsonpath={.spec.clusterIP}')
    local files='sslrootcert=ca.crt sslcert=client.root.crt sslkey=client.root.key'
    # Only pods can look up the service's name.
    cluster="host=$address $root_at $files sslmode=verify-ca"
    patiently is_true "host=meridian hostaddr=$address $root_at $files sslmode=verify-full" \
        'SELECT count(*) = 3 FROM meridian.nodes WHERE is_live'
    fails_with 'encrypted connections only' sql "host=$address $root_at sslmode=disable" -w -c 'SELECT 1'
    fails_with 'no password supplied' sql "host=$address $root_at sslmode=require" -w -c 'SELECT 1'
    patiently kubectl exec meridian-0 -- meridian status
}

rolling_update() {
    local ids
    ids=$(node_ids)
    has_no_crash
    release upgrade --reuse-values --set image.tag=next
    expect 'meridian:next meridian:next meridian:next' "$(of_pods 'spec.containers[0].image')"
    expect 'true true true' "$(of_pods 'status.containerStatuses[0].ready')"
    expect "$ids" "$(node_ids)"
}

# The first pod is the one that got `meridian init`, and must not found another cluster. It gets no time to drain.
lose_volume() {
    local ids volume
    ids=$(node_ids)
    has_no_crash
    volume=$(kubectl get pvc data-meridian-0 -o 'jsonpath={.spec.volumeName}')
    kubectl get pv "$volume" -o json >volume.json
    kubectl delete pvc data-meridian-0 --wait=false >/dev/null
    kubectl delete pod meridian-0 --now >/dev/null
    kubectl delete pv "$volume" >/dev/null
    on 1 "rm -r $(jq -r .spec.local.path volume.json)/node && mkdir /volumes/new" </dev/null
    goes_on list-append

    # Local volumes have no provisioner.
    jq '.metadata = {name: "new"} | .spec.local.path = "/volumes/new" | del(.spec.claimRef, .status)' volume.json |
        kubectl create -f - >/dev/null
    patiently kubectl wait --for condition=Ready pod/meridian-0
    patiently eval '[ "$(node_ids)" = "4 ${ids#* }" ]'
}

# The new node is a full member only if the cluster can now do without another one. A cordon keeps that one away.
lose_pod() {
    has_no_crash
    kubectl cordon guest1 >/dev/null
    kubectl delete pod meridian-1 --now >/dev/null
    goes_on list-append
    patiently has_all_rows
    kubectl uncordon guest1 >/dev/null
    patiently kubectl wait --for condition=Ready pod/meridian-1
}
has_all_rows() { is_true "$cluster" 'SELECT count(*) = 10000 AND sum(id) = 50005000 FROM t'; }

CPUS=2 MEMORY=4G guest start 1
say "a kubelet"
kubernetes up 1 >kubernetes.log
load_image
say "helm install"
install_chart
sql "$cluster" -c 'CREATE TABLE t (id int PRIMARY KEY)' -c 'INSERT INTO t SELECT generate_series(1, 10000)'
begin_workload set 1
checked rolling_update
checked lose_volume
checked lose_pod
end_work
say "one helm install gives a cluster with TLS, which keeps all commits through an update and the loss of a volume"
