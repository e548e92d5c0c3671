apiVersion: v1
kind: ConfigMap
metadata: { name: {{ .Release.Name }} }
data:
  server.toml: |
    {{- include "kalamdb.config" . | nindent 4 }}
  # checks.yaml compares the next upgrade with these values.
  replicas: {{ quote .Values.replicas }}
  sharedClaim: {{ quote .Values.sharedClaim }}
  localUrl: {{ .Values.localUrl | default "" | quote }}
{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  annotations: { helm.sh/resource-policy: keep } # the volumes also outlive the release
data:
  jwt-secret: {{ get $old "jwt-secret" | default (randAlphaNum 64 | b64enc) }}
  root-password: {{ get $old "root-password" | default (printf "%s-Aa1" (randAlphaNum 28) | b64enc) }}
{{- end }}
