{{- $name := include "meridian.name" . }}
{{- $hosts := include "meridian.hosts" . | fromJsonArray }}
{{- $addresses := include "meridian.addresses" . | fromJsonArray }}
{{- if and .Values.tls.existingSecret .Values.tls.issuerRef }}
{{- fail "set tls.existingSecret or tls.issuerRef, not both" }}
{{- else if .Values.tls.issuerRef }}
{{- range $suffix, $holder := dict "certs" "node" "root" "root" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $suffix }}
spec:
  secretName: {{ $name }}-{{ $suffix }}
  issuerRef: {{ toJson $.Values.tls.issuerRef }}
  commonName: {{ $holder }}
  privateKey: {algorithm: ECDSA, encoding: PKCS8}
  {{- if eq $holder "node" }}
  usages: [digital signature, client auth, server auth]
  dnsNames: {{ toJson $hosts }}
  ipAddresses: {{ toJson $addresses }}
  {{- else }}
  usages: [digital signature, client auth]
  {{- end }}
{{- end }}
{{- else if not .Values.tls.existingSecret }}
{{- $secrets := dict }}
{{- range list "authority" "certs" "root" }}
{{- $_ := set $secrets . (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name .)).data }}
{{- end }}
{{- if not $secrets.authority }}
{{- if or $secrets.certs $secrets.root (include "meridian.hasVolumes" .) }}
{{- fail (printf "%s has volumes or certificates, but the secret %s-authority is gone. Restore it, or name your certificates in tls.existingSecret" $name $name) }}
{{- end }}
{{- $new := genCA "Meridian authority" 3650 }}
{{- $_ := set $secrets "authority" (dict "ca.crt" (b64enc $new.Cert) "ca.key" (b64enc $new.Key)) }}
{{- end }}
{{- $trusted := get $secrets.authority "ca.crt" }}
{{- $authority := buildCustomCert $trusted (get $secrets.authority "ca.key") }}
{{- if not $secrets.certs }}
{{- $new := genSignedCert "node" $addresses $hosts 3650 $authority }}
{{- $_ := set $secrets "certs" (dict "ca.crt" $trusted "node.crt" (b64enc $new.Cert) "node.key" (b64enc $new.Key)) }}
{{- end }}
{{- if not $secrets.root }}
{{- $new := genSignedCert "root" nil nil 3650 $authority }}
{{- $_ := set $secrets "root" (dict "ca.crt" $trusted "client.root.crt" (b64enc $new.Cert) "client.root.key" (b64enc $new.Key)) }}
{{- end }}
{{- range $suffix, $data := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $suffix }}
  # The volumes outlive an uninstall, so their certificates must too.
  annotations: {helm.sh/resource-policy: keep}
# A tool that renders the chart without asking the cluster makes a new authority each time. It must not replace this one.
immutable: true
data: {{ toJson $data }}
{{- end }}
{{- end }}
