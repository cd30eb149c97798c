{{- $name := print .Release.Name "-head" }}
{{- $own := mergeOverwrite (deepCopy .Values.pods) .Values.heads }}
{{- $domain := include "actinic.domain" . }}
{{- $any := .Values.anyAddress }}
{{- $args := list "--advertise" (print "$(POD)." $domain ":7000") "--listen" (print $any ":7000") "--dashboard" (print $any ":8265") }}
{{- $args = concat $args (list "--gcs-folder" "/data/gcs" "--history-folder" "/data/history" "--gcs-replicas" $own.replicas) }}
{{- $args = concat $args (list "--gcs-shards" ($own.shards | default 1)) }}
{{- $args = concat $args (list "--num-cpus" 0 "--num-gpus" 0) }}
{{- $hosts := list }}
{{- range list $name (print $name "." .Release.Namespace) (print $name "." .Release.Namespace ".svc") $domain }}
{{- $hosts = concat $hosts (list . (print "$(POD)." .)) }}
{{- end }}
{{- $env := list (dict "name" "ACTINIC_DASHBOARD_HOSTS" "value" (join "," $hosts)) }}
{{- /* A new pod is not ready until its replica votes, so a rollout waits for that. */}}
{{- $started := list "actinic" "status" "--ready" }}
{{- $pod := dict "root" . "component" "head" "own" $own "args" $args "env" $env "started" $started }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $own.replicas }}
  # No head is ready before the others run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "actinic.selector" (list . "head") | nindent 6 }}
  template:
    metadata: {{- include "actinic.metadata" $pod | nindent 6 }}
    spec:
      {{- include "actinic.pod" $pod | nindent 6 }}
      {{- include "actinic.spread" $pod | nindent 6 }}
      containers:
        - {{ include "actinic.node" $pod | indent 10 | trim }}
          readinessProbe: { httpGet: { path: /healthz, port: http }, periodSeconds: 5, timeoutSeconds: 5 }
          ports:
            - { name: node, containerPort: 7000 }
            - { name: http, containerPort: 8265 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ quote $own.storage }} } }
---
{{ include "actinic.budget" $pod }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  # Heads must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "actinic.selector" (list . "head") | nindent 4 }}
  ports:
    - { name: node, port: 7000 }
    - { name: http, port: 8265 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "actinic.selector" (list . "head") | nindent 4 }}
  ports:
    - { name: node, port: 7000 }
