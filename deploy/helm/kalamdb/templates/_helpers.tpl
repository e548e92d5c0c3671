{{/* The name of a group's StatefulSet. The argument is (list $ group). */}}
{{- define "kalamdb.set" -}}
{{ (first .).Release.Name }}{{ with last . }}-g{{ . }}{{ end }}
{{- end }}

{{/* The labels of a group's pods. The argument is (list $ group). */}}
{{- define "kalamdb.labels" -}}
{ app: {{ quote (first .).Release.Name }}, kalamdb/group: {{ quote (last .) }} }
{{- end }}

{{/* The value of cluster.peers for a group, whose node ids start at 4 * group + 1. The argument is (list $ group). */}}
{{- define "kalamdb.peers" -}}
{{- range $i := until (int (first $).Values.replicas) }}
  {{- $id := add (mul 4 (last $)) 1 $i }}
  {{- $host := printf "%s-%d.%s-members" (include "kalamdb.set" $) $id (first $).Release.Name }}
  {{- if $i }};{{ end }}{{ $id }}@{{ $host }}:9188@http://{{ $host }}:8080
{{- end }}
{{- end }}

{{- define "kalamdb.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end }}

{{/* The server.toml of all servers. It must not depend on `groups`, because a change restarts them. */}}
{{- define "kalamdb.config" -}}
cluster.sharding = {{ .Values.sharding }}
{{- $defaults := dict "cluster.auto_rebalance" .Values.sharding }}
{{- if .Values.sharedClaim }}
storage.local_url = "/shared"
{{- else if .Values.localUrl }}
storage.local_url = {{ quote .Values.localUrl }}
{{- end }}
{{- range $name, $value := mergeOverwrite $defaults .Values.settings }}
{{ $name }} = {{ toRawJson $value }}
{{- end }}
{{- end }}

{{/* The fields that the pods of the servers and of the hook have in common. */}}
{{- define "kalamdb.pod" -}}
enableServiceLinks: false # service link variables would start with KALAMDB_, like the server's settings
automountServiceAccountToken: false
securityContext: { runAsUser: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch }
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}
