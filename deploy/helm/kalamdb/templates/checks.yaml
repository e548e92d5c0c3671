{{- /* Rejects values that cannot work or are unsafe, and upgrades that would make data unavailable. */}}
{{- $groups := int .Values.groups }}
{{- if or (lt $groups 1) (gt $groups 20) }}
  {{- fail "groups must be between 1 and 20" }}
{{- end }}
{{- if not (has (int .Values.replicas) (list 1 3)) }}
  {{- fail "replicas must be 1 or 3" }}
{{- end }}
{{- if and (gt $groups 1) (not (and .Values.sharding (or .Values.sharedClaim .Values.localUrl))) }}
  {{- fail "more than one group requires sharding=true and sharedClaim or localUrl" }}
{{- end }}
{{- if and .Values.localUrl (or .Values.sharedClaim (not (regexMatch "^(s3|gs|az)://" .Values.localUrl))) }}
  {{- fail "localUrl must start with s3://, gs:// or az://, and cannot be combined with sharedClaim" }}
{{- end }}
{{- $settings := .Values.settings | default dict }}
{{- if and .Values.ingress.host (not (hasKey $settings "security.trusted_proxy_ranges")) }}
  {{- fail "ingress.host requires security.trusted_proxy_ranges in settings: list the ingress controller's addresses" }}
{{- end }}
{{- /* With --reuse-values, a release inherits this range from the defaults of chart 0.2.0. */}}
{{- if contains "\"10.0.0.0/8\"" (toJson (get $settings "security.trusted_proxy_ranges")) }}
  {{- fail (print "security.trusted_proxy_ranges contains 10.0.0.0/8, so any pod could forge a client's address: "
    "list only the ingress controller's addresses, or set it to []") }}
{{- end }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data }}
  {{- if ne (int .replicas) (int $.Values.replicas) }}
    {{- fail (printf "replicas cannot be changed from %s" .replicas) }}
  {{- end }}
  {{- if ne (.localUrl | default "") ($.Values.localUrl | default "") }}
    {{- fail "localUrl cannot be changed after the installation" }}
  {{- end }}
  {{- if and .sharedClaim (ne .sharedClaim ($.Values.sharedClaim | default "")) }}
    {{- fail (printf "sharedClaim cannot be removed or changed, because %s has the database's files" .sharedClaim) }}
  {{- end }}
{{- end }}

{{- /* The hook runs only if the upgrade deletes a group, so that other upgrades can repair an unavailable cluster. */}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kalamdb.set" (list $ $groups)) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-groups-are-removed
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "kalamdb.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          image: {{ quote .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [kalam, -u, "http://{{ .Release.Name }}-g0:8080", --user, root, -c]
          args:
            - >-
              DO $check$ BEGIN
              IF EXISTS (SELECT 1 FROM system.raft_groups WHERE group_id >= {{ $groups }}) THEN
              RAISE EXCEPTION 'run CLUSTER DRAIN GROUP and CLUSTER REMOVE GROUP for group {{ $groups }} and above';
              END IF; END $check$
          env:
            - name: KALAMDB_PASSWORD
              valueFrom: { secretKeyRef: { name: {{ include "kalamdb.secret" . }}, key: root-password } }
{{- end }}
