# Three head nodes with the control store, and any number of further nodes. Replace the image with your own.
#
#   kubectl apply -f deploy/kubernetes.yaml
#   kubectl create secret generic actinic --from-literal=token="$(kubectl exec actinic-head-0 -- actinic token)"
#
# The first head creates the token. All other pods wait for the secret. Only the heads hold replicas of the control store, so the
# Deployment can have any size.
#
#   kubectl exec actinic-head-0 -- actinic backup - > cluster.backup
#
# To restore, start with new volumes and without the secret. Before the heads start, run this in a pod with the first one's volume:
#
#   actinic restore - --gcs-folder /data/gcs < cluster.backup
#
#   kubectl port-forward actinic-head-0 8265 & kubectl exec actinic-head-0 -- actinic dashboard
apiVersion: v1
kind: Service
metadata:
  name: actinic-head
spec:
  clusterIP: None
  # Restarted heads must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app: actinic, role: head }
  ports:
    - { name: node, port: 7000 }
    - { name: http, port: 8265 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: actinic-head
spec:
  serviceName: actinic-head
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 20
  selector:
    matchLabels: { app: actinic, role: head }
  template:
    metadata:
      labels: { app: actinic, role: head }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90
      # A change of the group at each start would make the key of the cluster readable, and the node would refuse it.
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: actinic, role: head }
      containers:
        - name: node
          image: actinic:0.1.0
          command: [tini, --, sh, -c]
          args:
            - |
              set -- start --block --num-cpus 0 --listen 0.0.0.0:7000 --advertise "$HOSTNAME.actinic-head:7000" \
                --dashboard 0.0.0.0:8265 --gcs-folder /data/gcs --history-folder /data/history
              # A node with a folder returns to its cluster. Once the secret exists, no pod founds another cluster.
              if [ -e /data/gcs/node.json ]; then exec actinic "$@"; fi
              if [ "$HOSTNAME" = actinic-head-0 ] && [ ! -s /secret/token ]; then exec actinic "$@" --head; fi
              until [ -s /secret/token ]; do sleep 2; done
              ACTINIC_TOKEN=`cat /secret/token` exec actinic "$@" --join "$HEADS"
          env:
            - { name: HEADS, value: "actinic-head-0.actinic-head:7000,actinic-head-1.actinic-head:7000,actinic-head-2.actinic-head:7000" }
            - { name: ACTINIC_DASHBOARD_HOSTS, value: actinic-head }
          ports:
            - { name: node, containerPort: 7000 }
            - { name: http, containerPort: 8265 }
          # A restarted head waits up to five minutes for the others.
          startupProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 5, failureThreshold: 120 }
          readinessProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 5 }
          livenessProbe: { exec: { command: [actinic, status] }, periodSeconds: 20, timeoutSeconds: 15 }
          lifecycle:
            preStop: { exec: { command: [sh, -c, 'actinic drain "$HOSTNAME.actinic-head:7000" --timeout 60 || true'] } }
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
            - { name: shm, mountPath: /dev/shm }
      volumes:
        - { name: secret, secret: { secretName: actinic, optional: true } }
        - { name: shm, emptyDir: { medium: Memory } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: actinic-head
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: actinic, role: head }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: actinic-node
spec:
  replicas: 0
  selector:
    matchLabels: { app: actinic, role: node }
  template:
    metadata:
      labels: { app: actinic, role: node }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 330
      securityContext: { runAsNonRoot: true, runAsUser: 10001 }
      containers:
        - name: node
          image: actinic:0.1.0
          args: [start, --block, --num-cpus, "4", --listen, "$(POD_IP):7000", --join, "$(HEADS)"]
          env:
            - { name: HEADS, value: "actinic-head-0.actinic-head:7000,actinic-head-1.actinic-head:7000,actinic-head-2.actinic-head:7000" }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: ACTINIC_TOKEN, valueFrom: { secretKeyRef: { name: actinic, key: token } } }
          ports:
            - { name: node, containerPort: 7000 }
          readinessProbe: { exec: { command: [actinic, status] }, periodSeconds: 10, timeoutSeconds: 15 }
          livenessProbe: { exec: { command: [actinic, status] }, initialDelaySeconds: 30, periodSeconds: 20, timeoutSeconds: 15 }
          lifecycle:
            preStop: { exec: { command: [sh, -c, 'actinic drain "$POD_IP:7000" --timeout 300 || true'] } }
          resources:
            requests: { cpu: "4", memory: 8Gi }
            limits: { memory: 8Gi }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: shm, mountPath: /dev/shm }
      volumes:
        - { name: shm, emptyDir: { medium: Memory } }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: actinic
spec:
  podSelector:
    matchLabels: { app: actinic }
  policyTypes: [Ingress]
  ingress:
    # All ports, since workers listen on free ones.
    - from:
        - podSelector:
            matchLabels: { app: actinic }
    # Give Prometheus this label.
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels: { actinic-client: "true" }
      ports:
        - { port: 8265 }
