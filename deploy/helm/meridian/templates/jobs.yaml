{{- if .Values.setup.enabled }}
{{- $name := include "meridian.name" . }}
{{- /* An upgrade takes over the init of a first install that never came up. */}}
{{- $initialises := or (and .Release.IsInstall (not (include "meridian.hasVolumes" .))) (eq (include "meridian.awaitsInit" .) "true") }}
{{- /* Helm drops a value that is left blank, and the job would get "<nil>". */}}
{{- $backups := merge (dict) .Values.backups (dict "location" "" "every" "" "keep" "") }}
# It is no hook: `--wait` runs those once the pods are ready, and they are not before the init.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-setup-{{ .Release.Revision }}
  {{- if $initialises }}
  labels: {initialises: {{ $name }}}
  {{- end }}
spec:
  backoffLimit: 20
  template:
    spec:
      {{- $variables := dict "INITIALISES" $initialises "LOCATION" $backups.location "EVERY" $backups.every "KEEP" $backups.keep }}
      {{- $_ := set $variables "SCHEDULE" (printf "helm_%s" (list $backups.location $backups.every $backups.keep | toJson | sha256sum | trunc 8)) }}
      {{- include "meridian.jobPod" (list . "setup" $variables .Values.setup.initArgs) | nindent 6 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    spec:
      {{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
      {{- $variables := dict "NODES" .Values.nodes "SHRINKS" (gt (int $running) (int .Values.nodes)) }}
      {{- include "meridian.jobPod" (list . "shrink" $variables list) | nindent 6 }}
{{- end }}
