# A real API server and its controllers, under the restricted Pod Security Standard, for drills that play the kubelet.
. "$(dirname "$0")/containers.sh"
for program in etcd kube-apiserver kube-controller-manager kubectl; do
    needs $program 'conda-forge: etcd, kubernetes-server, kubernetes-client'
done

token=$(openssl rand -hex 16)
echo "$token,drill,drill,system:masters" >tokens
openssl genrsa -out accounts.key 2>/dev/null
etcd --data-dir etcd --listen-client-urls "http://$(at 1)" --advertise-client-urls "http://$(at 1)" \
    --listen-peer-urls "http://$(at 2)" 2>etcd.log &
etcd=$!
end_others() { wait "${pids[@]}" || true; kill $etcd; } # The API server does not end without it.
kube-apiserver --etcd-servers "http://$(at 1)" --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port "$port" \
    --endpoint-reconciler-type none --cert-dir api --token-auth-file tokens --service-cluster-ip-range 10.0.0.0/24 \
    --service-account-issuer drill --service-account-key-file accounts.key --service-account-signing-key-file accounts.key 2>api.log &
pids[1]=$!
export KUBECONFIG=$folder/kubeconfig KUBECACHEDIR=$folder/cache no_proxy='*' NO_PROXY='*'
cat >kubeconfig <<CONFIG
clusters: [{name: drill, cluster: {server: "https://$(at 0)", certificate-authority: api/apiserver.crt}}]
users: [{name: drill, user: {token: "$token"}}]
contexts: [{name: drill, context: {cluster: drill, user: drill}}]
current-context: drill
CONFIG
patiently kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
    --controllers statefulset,serviceaccount,disruption 2>controllers.log &
pids[2]=$!
