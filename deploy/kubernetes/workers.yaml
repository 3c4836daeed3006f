# Workers keep nothing, so give every job a remote sink.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dolomedes-worker
spec:
  selector:
    matchLabels: {app: dolomedes, role: worker}
  template:
    metadata:
      labels: {app: dolomedes, role: worker}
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
        # The runtime's default profile forbids the namespaces of Chromium's sandbox. Without rendering, use RuntimeDefault.
        seccompProfile: {type: Unconfined}
      containers:
        - name: node
          image: dolomedes:0.1.4
          args:
            - node
            - --worker
            - --data-dir=/data/node
            - --join=dolomedes:7001
            - --listen=0.0.0.0:7001
            - --advertise=$(POD_IP):7001
            - --http-listen=0.0.0.0:7080
            - --cache-size=64MiB
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          envFrom:
            - secretRef: {name: dolomedes}
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: http, containerPort: 7080}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
---
# Needs an external metrics adapter; see docs/cluster.md.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: dolomedes-worker
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: dolomedes-worker}
  minReplicas: 2
  maxReplicas: 20
  metrics:
    - type: External
      external:
        # The queue length of the running jobs.
        metric: {name: crawler_backlog_urls}
        target: {type: AverageValue, averageValue: "500"}
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 300
