apiVersion: v1
kind: Service
metadata: { name: {{ .Release.Name }} } # the service for clients; every server accepts all requests
spec:
  selector: { app: {{ quote .Release.Name }} }
  ports: [{ name: http, port: 8080 }]
---
apiVersion: v1
kind: Service
metadata: { name: {{ .Release.Name }}-members }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the servers must discover each other before they become ready
  selector: { app: {{ quote .Release.Name }} }
  ports: [{ name: members, port: 9188 }, { name: http, port: 8080 }]
{{- range $group := until (int .Values.groups) }}
---
apiVersion: v1
kind: Service
metadata: { name: {{ $.Release.Name }}-g{{ $group }} }
spec:
  selector: {{ include "kalamdb.labels" (list $ $group) }}
  ports: [{ name: http, port: 8080 }]
{{- end }}
