{{- define "meridian.name" -}}
{{ ternary .Release.Name (printf "%s-meridian" .Release.Name) (contains "meridian" .Release.Name) }}
{{- end }}

{{- define "meridian.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The first three nodes. The list stays the same when the cluster grows, so that growing restarts no pod. */}}
{{- define "meridian.seeds" -}}
{{- $name := include "meridian.name" . }}
{{- range $i := until (min 3 .Values.nodes | int) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}.{{ $name }}-nodes:17000{{ end }}
{{- end }}

{{/* "true" if the namespace has a node's volume, and so perhaps the data of an earlier installation. */}}
{{- define "meridian.hasVolumes" -}}
{{- $found := false }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- if regexMatch (printf "^data-%s-[0-9]+$" (include "meridian.name" $)) .metadata.name }}{{ $found = true }}{{ end }}
{{- end }}
{{- if $found }}true{{ end }}
{{- end }}

{{/* "true" if the job that initialises the cluster has yet to succeed. */}}
{{- define "meridian.awaitsInit" -}}
{{- $found := false }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (eq (dig "metadata" "labels" "initialises" "" .) (include "meridian.name" $)) (not .status.succeeded) }}{{ $found = true }}{{ end }}
{{- end }}
{{- if $found }}true{{ end }}
{{- end }}

{{/* The names in a node's certificate, as JSON. A wildcard needs two labels after it, so the pods are listed. */}}
{{- define "meridian.hosts" -}}
{{- $name := include "meridian.name" . }}
{{- $qualified := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $qualified (printf "%s.svc" $qualified) (printf "%s.svc.cluster.local" $qualified) "localhost" }}
{{- range $i := until (max 100 .Values.nodes | int) }}
{{- $hosts = append $hosts (printf "%s-%d.%s-nodes" $name $i $name) }}
{{- end }}
{{- $addresses := include "meridian.addresses" . | fromJsonArray }}
{{- range .Values.tls.extraNames }}{{ if not (has . $addresses) }}{{ $hosts = append $hosts . }}{{ end }}{{ end }}
{{- toJson $hosts }}
{{- end }}

{{/* Its IP addresses, as JSON. Most clients do not look for an address among the names. */}}
{{- define "meridian.addresses" -}}
{{- $addresses := list "127.0.0.1" }}
{{- range .Values.tls.extraNames }}{{ if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ end }}{{ end }}
{{- toJson $addresses }}
{{- end }}

{{/* The volume of certificates. Takes the chart, the secret's suffix and the files' stem. Keys that others can read are refused. */}}
{{- define "meridian.certs" -}}
{{- $chart := index . 0 }}{{ $stem := index . 2 -}}
- name: certs
  secret:
    secretName: {{ $chart.Values.tls.existingSecret | default (printf "%s-%s" (include "meridian.name" $chart) (index . 1)) }}
    defaultMode: 0440
    {{- if $chart.Values.tls.issuerRef }}
    items:
      - {key: ca.crt, path: ca.crt}
      - {key: tls.crt, path: {{ $stem }}.crt}
      - {key: tls.key, path: {{ $stem }}.key}
    {{- end }}
{{- end }}

{{- define "meridian.pod" -}}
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
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "meridian.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The pod of a job. Takes the chart, a script of `files`, its variables and its arguments. */}}
{{- define "meridian.jobPod" -}}
{{- $chart := index . 0 }}{{ $name := include "meridian.name" $chart -}}
{{ include "meridian.pod" $chart }}
restartPolicy: Never
containers:
  - name: {{ index . 1 }}
    image: {{ include "meridian.image" $chart }}
    command: {{ concat (list "bash" "-c" ($chart.Files.Get (printf "files/%s" (index . 1))) (index . 1)) (index . 3 | default list) | toJson }}
    env:
      - {name: MERIDIAN_HOST, value: "{{ $name }}-0.{{ $name }}-nodes:17000"}
      - {name: MERIDIAN_CERTS, value: /etc/meridian/certs}
      - {name: NAME, value: {{ $name | quote }}}
      {{- range $variable, $value := index . 2 }}
      - {name: {{ $variable }}, value: {{ $value | toString | quote }}}
      {{- end }}
    {{- include "meridian.confined" $chart | nindent 4 }}
    volumeMounts:
      - {name: certs, mountPath: /etc/meridian/certs, readOnly: true}
volumes:
  {{- include "meridian.certs" (list $chart "root" "client.root") | nindent 2 }}
  {{- /* The hook runs before the upgrade makes this secret, so it would wait in vain for one that is missing. */}}
  {{- if and (eq (index . 1) "shrink") (not $chart.Values.tls.existingSecret) }}
      optional: true
  {{- end }}
{{- end }}
