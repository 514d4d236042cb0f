{{- /*
Kubernetes replaces the last pod first and waits until it is ready, which it can't be while the others fail to start. So if
no node of a first install runs, this hook removes the StatefulSet with its pods, and the upgrade makes it anew. Helm
deletes the object of a hook's name before it makes the hook. A cluster with data keeps its StatefulSet, which guards the
number of nodes and the volumes.
*/}}
{{- $name := include "meridian.name" . }}
{{- $stuck := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if eq (dig "metadata" "labels" "app" "" .) $name }}
{{- $isStuck := false }}
{{- range .status.conditions }}{{ if eq (dig "reason" "" .) "Unschedulable" }}{{ $isStuck = true }}{{ end }}{{ end }}
{{- range .status.containerStatuses }}{{ if eq .name "meridian" }}{{ $isStuck = not (hasKey .state "running") }}{{ end }}{{ end }}
{{- $stuck = append $stuck $isStuck }}
{{- end }}
{{- end }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $keepsClaims := eq (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "Retain" $set) "Retain" }}
{{- if and $stuck (not (has false $stuck)) $keepsClaims (include "meridian.awaitsInit" .) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-upgrade
    # After the job `shrink`, which may refuse the upgrade.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  serviceName: {{ $name }}-nodes
  replicas: 0
  selector: {matchLabels: {app: {{ $name }}-none}}
  template:
    metadata:
      labels: {app: {{ $name }}-none}
    spec:
      {{- include "meridian.pod" . | nindent 6 }}
      containers:
        - name: meridian
          image: {{ include "meridian.image" . }}
          {{- include "meridian.confined" . | nindent 10 }}
{{- end }}
