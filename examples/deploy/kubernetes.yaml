# Runs three nodes, on separate machines if possible:
#
#   kubectl create secret generic ringdove --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
#   kubectl apply -f kubernetes.yaml
#
# Redis clients connect to ringdove:6379. Change the image name to point to your own registry.
#
# Remove nodes one at a time. Scale down by one, and run "ringdove status" in another pod until it reports
# that all partitions are fully replicated. Rebuilding starts after a minute (--rebuild-after). You can then
# delete the volume of the removed pod.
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
# All nodes use the DNS name of this headless service as their seed.
apiVersion: v1
kind: Service
metadata:
  name: ringdove-nodes
  labels: { app: ringdove }
spec:
  clusterIP: None
  # A node becomes ready only after it has joined a cluster, so DNS must also list pods that are not ready.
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
  # Start all pods together, because the first node cannot become ready alone. Updates still replace one pod
  # at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ringdove }
  template:
    metadata:
      labels: { app: ringdove }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9379" }
    spec:
      # A node with a volume stops quickly. A node without a volume first hands its partitions over, which can
      # take up to --drain-timeout.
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
            # Treat each machine as a zone, so that the replicas of a partition go to different machines.
            - name: RINGDOVE_ZONE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - { name: RINGDOVE_SEED, value: "ringdove-nodes:7379" }
            # DNS lists only the pods that have started so far, so tell the nodes how many to expect.
            - { name: RINGDOVE_EXPECT_NODES, value: "3" }
            - { name: RINGDOVE_SECRET_FILE, value: /etc/ringdove/secret }
            - { name: RINGDOVE_MAX_MEMORY, value: 1gb }
            # Use a subdirectory, because the root of the volume may contain "lost+found".
            - { name: RINGDOVE_DATA, value: /var/lib/ringdove/node }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: quic, containerPort: 7379, protocol: UDP }
            - { name: admin, containerPort: 9379 }
          # This probe makes a rolling update wait until all partitions are fully replicated.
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
            # Allow for RINGDOVE_MAX_MEMORY, plus the buffers for connections and replication.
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
  # The volumes survive the deletion of pods, so the nodes restart with their data.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Allow for twice RINGDOVE_MAX_MEMORY, plus 2 GB.
          requests: { storage: 4Gi }
