{{- range $group := until (int .Values.groups) }}
{{- $name := include "kalamdb.set" (list $ $group) }}
{{- $labels := include "kalamdb.labels" (list $ $group) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: { app.kubernetes.io/instance: {{ quote $.Release.Name }} }
spec:
  maxUnavailable: 1
  selector: { matchLabels: {{ $labels }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: { app.kubernetes.io/instance: {{ quote $.Release.Name }} }
spec:
  serviceName: {{ $.Release.Name }}-members
  replicas: {{ $.Values.replicas }}
  ordinals: { start: {{ add1 (mul 4 $group) }} } # the ordinal is the node id
  podManagementPolicy: Parallel # the first pod cannot become ready without the others
  selector: { matchLabels: {{ $labels }} }
  template:
    metadata:
      labels: {{ $labels }}
      annotations: { checksum/config: {{ include "kalamdb.config" $ | sha256sum | quote }} }
    spec:
      {{- include "kalamdb.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          # Two servers of a group on one machine would fail together, and the third has no quorum on its own.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: {{ $labels }} }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: { matchLabels: {{ $labels }} }
      containers:
        - name: kalamdb
          image: {{ quote $.Values.image }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          command: [kalamdb-server, --config, /config/server.toml]
          ports: [{ name: http, containerPort: 8080 }, { name: members, containerPort: 9188 }]
          resources: {{ toJson $.Values.resources }}
          env:
            - name: KALAMDB_NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: KALAMDB_JWT_SECRET
              valueFrom: { secretKeyRef: { name: {{ include "kalamdb.secret" $ }}, key: jwt-secret } }
            - name: KALAMDB_ROOT_PASSWORD
              valueFrom: { secretKeyRef: { name: {{ include "kalamdb.secret" $ }}, key: root-password } }
            - name: KALAMDB_CLUSTER_GROUP_ID
              value: {{ quote $group }}
            - name: KALAMDB_CLUSTER_PEERS
              value: {{ include "kalamdb.peers" (list $ $group) | quote }}
            - name: KALAMDB_CLUSTER_GROUP0_PEERS
              value: {{ include "kalamdb.peers" (list $ 0) | quote }}
            {{- range $.Values.env }}
            - {{ toJson . }}
            {{- end }}
          # A server may verify or repair its whole store before it listens.
          startupProbe: { httpGet: { path: /health/live, port: http }, periodSeconds: 2, failureThreshold: 43200 }
          livenessProbe: { httpGet: { path: /health/live, port: http }, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /health/ready, port: http }, periodSeconds: 2, failureThreshold: 1 }
          # Delays SIGTERM until the Services no longer send new connections to the pod.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /config }
            {{- if $.Values.sharedClaim }}
            - { name: shared, mountPath: /shared }
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ $.Release.Name }} } }
        {{- with $.Values.sharedClaim }}
        - { name: shared, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $.Values.volume.size }} } }
        {{- with $.Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
