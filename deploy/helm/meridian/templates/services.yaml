{{- $name := include "meridian.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app: {{ $name }}}
spec:
  # Gives each pod a name of its own. The nodes need one another before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: nodes, port: 17000}
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  # For clients, which any node that is ready may serve.
  {{- if ne (.Values.service.type | default "ClusterIP") "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  selector: {app: {{ $name }}}
  ports:
    - {name: sql, port: 5432}
