# Runs a cluster of three servers. Requires Kubernetes 1.31 or newer with at least three nodes:
#   kubectl create secret generic kalamdb --from-literal=jwt-secret="$(openssl rand -hex 32)"
#   kubectl apply -f docker/kubernetes.yml
apiVersion: v1
kind: Service
metadata: { name: kalamdb } # the service for clients; every server accepts all requests
spec:
  selector: { app: kalamdb }
  ports: [{ name: http, port: 8080 }]
---
apiVersion: v1
kind: Service
metadata: { name: kalamdb-members }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the servers must discover each other before they become ready
  selector: { app: kalamdb }
  ports: [{ name: members, port: 9188 }, { name: http, port: 8080 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: kalamdb }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: kalamdb } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: kalamdb }
spec:
  serviceName: kalamdb-members
  replicas: 3
  ordinals: { start: 1 }
  podManagementPolicy: Parallel # the first pod cannot become ready without the others
  selector: { matchLabels: { app: kalamdb } }
  template:
    metadata: { labels: { app: kalamdb } }
    spec:
      terminationGracePeriodSeconds: 90
      enableServiceLinks: false # service link variables would start with KALAMDB_, like the server's settings
      securityContext: { runAsUser: 10001, fsGroup: 10001 }
      affinity:
        podAntiAffinity:
          # Two servers on one machine would fail together, and the third has no quorum on its own.
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: kalamdb } } }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: { matchLabels: { app: kalamdb } }
      containers:
        - name: kalamdb
          image: kalamdb:latest
          ports: [{ name: http, containerPort: 8080 }, { name: members, containerPort: 9188 }]
          # The server sizes its caches and budgets from the memory limit. There is no CPU limit, because throttling
          # delays heartbeats and causes elections.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          env:
            - name: KALAMDB_NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: KALAMDB_JWT_SECRET
              valueFrom: { secretKeyRef: { name: kalamdb, key: jwt-secret } }
            - name: KALAMDB_CLUSTER_PEERS
              value: "1@kalamdb-1.kalamdb-members:9188@http://kalamdb-1.kalamdb-members:8080;\
                2@kalamdb-2.kalamdb-members:9188@http://kalamdb-2.kalamdb-members:8080;\
                3@kalamdb-3.kalamdb-members:9188@http://kalamdb-3.kalamdb-members:8080"
            # The addresses of the ingress controller. Without them, all clients share its rate limits. Narrow the
            # range to fit your cluster: any pod in it can claim another client's address with X-Forwarded-For.
            - name: KALAMDB_SECURITY_TRUSTED_PROXY_RANGES
              value: 10.0.0.0/8
          livenessProbe: { httpGet: { path: /health/live, port: http }, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /health/ready, port: http }, periodSeconds: 2, failureThreshold: 1 }
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
