# Three nodes, one to a machine:
#
#   kubectl create secret generic ringdove --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
#   kubectl apply -f kubernetes.yaml
#
# Redis clients connect to ringdove:6379. Replace the image by one of your own registry.
#
# To remove nodes, scale down by one, and wait until "ringdove status" at another pod says that all copies are there: after a
# minute (--rebuild-after). The volume can then be deleted.
apiVersion: v1
kind: Service
metadata:
  name: ringdove
  labels: { app: ringdove }
spec:
  selector: { app: ringdove }
  ports:
    - { name: redis, port: 6379 }
---
# The seed of all nodes.
apiVersion: v1
kind: Service
metadata:
  name: ringdove-nodes
  labels: { app: ringdove }
spec:
  clusterIP: None
  # A node is ready only in a cluster: without this, the name would lead to no node before the first one is ready.
  publishNotReadyAddresses: true
  selector: { app: ringdove }
  ports:
    - { name: quic, port: 7379, protocol: UDP }
    - { name: admin, port: 9379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringdove
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: ringdove }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringdove
spec:
  serviceName: ringdove-nodes
  replicas: 3
  # The first node is ready only with others. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ringdove }
  template:
    metadata:
      labels: { app: ringdove }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9379" }
    spec:
      # A node with a volume stops within a moment. One without it hands its partitions over, for up to --drain-timeout.
      terminationGracePeriodSeconds: 70
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: ringdove }
      securityContext: { runAsNonRoot: true, runAsUser: 7379, runAsGroup: 7379, fsGroup: 7379, fsGroupChangePolicy: OnRootMismatch }
      containers:
        - name: ringdove
          image: ringdove:latest
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: RINGDOVE_ADVERTISE, value: "$(POD_IP):7379" }
            # Two copies never share a machine.
            - name: RINGDOVE_ZONE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - { name: RINGDOVE_SEED, value: "ringdove-nodes:7379" }
            # The name lists only the pods that have started so far.
            - { name: RINGDOVE_EXPECT_NODES, value: "3" }
            - { name: RINGDOVE_SECRET_FILE, value: /etc/ringdove/secret }
            - { name: RINGDOVE_MAX_MEMORY, value: 1gb }
            # Not the volume itself, which may hold a directory "lost+found".
            - { name: RINGDOVE_DATA, value: /var/lib/ringdove/node }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: quic, containerPort: 7379, protocol: UDP }
            - { name: admin, containerPort: 9379 }
          # The next pod is replaced once all partitions have all their copies.
          startupProbe:
            httpGet: { path: "/readyz?cluster=1", port: admin }
            periodSeconds: 2
            failureThreshold: 1800
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
          resources:
            # RINGDOVE_MAX_MEMORY, and room for connections and copies on their way.
            requests: { cpu: "1", memory: 1536Mi }
            limits: { memory: 1536Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /etc/ringdove, readOnly: true }
            - { name: data, mountPath: /var/lib/ringdove }
      volumes:
        - name: secret
          secret: { secretName: ringdove }
  # Volumes remain when pods are deleted: the nodes return with their data.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Twice RINGDOVE_MAX_MEMORY, and 2 GB.
          requests: { storage: 4Gi }
