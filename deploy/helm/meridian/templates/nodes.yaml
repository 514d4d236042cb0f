{{- $name := include "meridian.name" . }}
{{- /* Kubernetes adds 11 characters for a label of the pods, and makes no pod if that exceeds 63. */}}
{{- if gt (len $name) 52 }}{{ fail (printf "the name %s has over 52 characters. Choose a shorter name for the release" $name) }}{{ end }}
{{- /* An install decommissions nothing, so the shards of the nodes that it leaves out could lack a quorum. */}}
{{- $surplus := printf "data-%s-%d" $name (int .Values.nodes) }}
{{- if and .Release.IsInstall (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $surplus) }}
{{- fail (printf "the claim %s is left from a larger cluster. Raise `nodes`, or delete the claim if its node was decommissioned" $surplus) }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  # Two of three replicas of each shard have to be there.
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes }}
  # The first start needs all of them. Updates go one by one all the same, each waiting for the last one to be ready.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata:
      labels: {app: {{ $name }}}
    spec:
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # Unless zones are named, a cluster may have one only, or machines without any.
          whenUnsatisfiable: {{ if .Values.zones }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector: {matchLabels: {app: {{ $name }}}}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {matchLabels: {app: {{ $name }}}}
      {{- with .Values.zones }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: {{ toJson . }}}]
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- include "meridian.pod" . | nindent 6 }}
      # The drain gives pools 45 s and open transactions 45 s more. The stop itself takes at most 15 s.
      terminationGracePeriodSeconds: 120
      containers:
        - name: meridian
          image: {{ include "meridian.image" . }}
          args:
            - start
            - --data=/var/lib/meridian/node
            - --listen={{ .Values.listenHost }}:17000
            - --advertise=$(MERIDIAN_HOST)
            - --pg={{ .Values.listenHost }}:5432
            - --http={{ .Values.listenHost }}:8080
            - --join={{ include "meridian.seeds" . }}
            # A new cluster keeps its own time. One that is on UTC takes the machine's clock, with your word that this is
            # never farther off: see docs/operate/clocks.md.
            - --clock=inherited
            - --clock-error=1ms
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.backups.credentialsSecret }}
          envFrom: [{secretRef: {name: {{ . }}}}]
          {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Known to pods since Kubernetes 1.35. Before, all nodes are in one zone as far as the database knows, which makes
            # no difference to three of them.
            - {name: MERIDIAN_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: MERIDIAN_REGION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}}
            # The host name is the pod's, by which two pods of one machine would count as apart.
            - {name: MERIDIAN_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # For `meridian init`, `status` and `node` within the pod, too.
            - {name: MERIDIAN_HOST, value: "$(POD).{{ $name }}-nodes:17000"}
            - {name: MERIDIAN_CERTS, value: /etc/meridian/certs}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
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
            {{- toYaml .Values.resources | nindent 12 }}
          {{- include "meridian.confined" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/meridian}
            - {name: certs, mountPath: /etc/meridian/certs, readOnly: true}
      volumes:
        {{- include "meridian.certs" (list . "certs" "node") | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
