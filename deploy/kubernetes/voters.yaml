# Stable names for the voters. They must resolve before a quorum exists.
apiVersion: v1
kind: Service
metadata:
  name: dolomedes-voter
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dolomedes, role: voter}
  ports:
    - {name: grpc, port: 7001}
---
# The address for clients and joining nodes.
apiVersion: v1
kind: Service
metadata:
  name: dolomedes
spec:
  selector: {app: dolomedes, role: voter}
  ports:
    - {name: grpc, port: 7001}
    - {name: http, port: 7080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dolomedes-voter
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: dolomedes, role: voter}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dolomedes-voter
spec:
  serviceName: dolomedes-voter
  # Equal to --voters, because a spare is never ready.
  replicas: 3
  # After a full stop, no voter is ready until a second one runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: dolomedes, role: voter}
  template:
    metadata:
      labels: {app: dolomedes, role: voter}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7080"}
    spec:
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: dolomedes:0.1.4
          # Only the first pod bootstraps, and only until a join token exists, so a lost volume cannot start a second cluster.
          command:
            - sh
            - -ec
            - |
              if [ -n "$DOLOMEDES_JOIN_TOKEN" ] || [ "$POD" != dolomedes-voter-0 ]; then
                set -- --join dolomedes:7001
              fi
              exec tini -- dolomedes node --data-dir /data/node --listen 0.0.0.0:7001 --http-listen 0.0.0.0:7080 \
                --advertise "$POD.dolomedes-voter.$NAMESPACE.svc:7001" --evict-workers-after 10m \
                --cache-size 1GiB --browser none "$@"
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          envFrom:
            - secretRef: {name: dolomedes, optional: true}
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: http, containerPort: 7080}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          # A pod counts for the disruption budget only while it votes.
          readinessProbe:
            httpGet: {path: /readyz/voter, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dolomedes, role: voter}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
