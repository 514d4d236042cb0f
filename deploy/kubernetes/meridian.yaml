# Three nodes, spread over zones and machines. deploy/helm/manifest prints this file from the chart.
# Before the first `kubectl apply -f meridian.yaml`, the certificates:
#
#   meridian cert ca
#   meridian cert node meridian-{0..99}.meridian-nodes meridian meridian.default.svc localhost 127.0.0.1
#   meridian cert client root
#   kubectl create secret generic meridian-certs --from-file=certs/ca.crt --from-file=certs/node.crt --from-file=certs/node.key
#
# and after it, once:
#
#   kubectl exec meridian-0 -- meridian init
#
# `image` has to name what deploy/oci/build has made, in a registry that the machines reach. Where pods do not get ready,
# `kubectl exec meridian-0 -- meridian status` says why.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meridian
spec:
  # Two of three replicas of each shard have to be there.
  maxUnavailable: 1
  selector: {matchLabels: {app: meridian}}
---
apiVersion: v1
kind: Service
metadata:
  name: meridian-nodes
  labels: {app: meridian}
spec:
  # Gives each pod a name of its own. The nodes need one another before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: meridian}
  ports:
    - {name: nodes, port: 17000}
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: meridian
  labels: {app: meridian}
spec:
  # For clients, which any node that is ready may serve.
  selector: {app: meridian}
  ports:
    - {name: sql, port: 5432}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meridian
spec:
  serviceName: meridian-nodes
  replicas: 3
  # The first start needs all of them. Updates go one by one all the same, each waiting for the last one to be ready.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: meridian}}
  template:
    metadata:
      labels: {app: meridian}
    spec:
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # Unless zones are named, a cluster may have one only, or machines without any.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: meridian}}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {matchLabels: {app: meridian}}
      # The program needs no rights in Kubernetes.
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start opens all data to the group, and the node closes it again with a warning.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # The drain gives pools 45 s and open transactions 45 s more. The stop itself takes at most 15 s.
      terminationGracePeriodSeconds: 120
      containers:
        - name: meridian
          image: meridian:0.6.0
          args:
            - start
            - --data=/var/lib/meridian/node
            - --listen=0.0.0.0:17000
            - --advertise=$(MERIDIAN_HOST)
            - --pg=0.0.0.0:5432
            - --http=0.0.0.0:8080
            - --join=meridian-0.meridian-nodes:17000,meridian-1.meridian-nodes:17000,meridian-2.meridian-nodes:17000
            # A new cluster keeps its own time. One that is on UTC takes the machine's clock, with your word that this is
            # never farther off: see docs/operate/clocks.md.
            - --clock=inherited
            - --clock-error=1ms
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Known to pods since Kubernetes 1.35. Before, all nodes are in one zone as far as the database knows, which makes
            # no difference to three of them.
            - {name: MERIDIAN_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: MERIDIAN_REGION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}}
            # The host name is the pod's, by which two pods of one machine would count as apart.
            - {name: MERIDIAN_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # For `meridian init`, `status` and `node` within the pod, too.
            - {name: MERIDIAN_HOST, value: "$(POD).meridian-nodes:17000"}
            - {name: MERIDIAN_CERTS, value: /etc/meridian/certs}
          ports:
            - {name: nodes, containerPort: 17000}
            - {name: sql, containerPort: 5432}
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Not /readyz: updates and the disruption budget let the next pod go when this one is ready, so it has to vote and to
            # have caught up.
            httpGet: {path: /settledz, port: http}
            timeoutSeconds: 3
            periodSeconds: 2
          lifecycle:
            # Pools must retire their connections within this time: see docs/operate/load-balancing.md.
            # The pod goes in any case, so a refused drain would only cut its transactions.
            preStop: {exec: {command: [meridian, node, drain, --sessions=45s, --force]}}
          # There is no limit on processor time, since a node that is held up for seconds loses its leases.
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: "2"
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/meridian}
            - {name: certs, mountPath: /etc/meridian/certs, readOnly: true}
      volumes:
        - name: certs
          secret:
            secretName: meridian-certs
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
