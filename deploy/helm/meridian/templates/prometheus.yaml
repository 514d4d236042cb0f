{{- if .Values.prometheus.enabled }}
{{- $name := include "meridian.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  podMetricsEndpoints:
    - port: http
      # The alerts select and group by these labels.
      relabelings:
        - {targetLabel: job, replacement: meridian}
        - {targetLabel: cluster, replacement: {{ .Release.Namespace }}/{{ $name }}}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
