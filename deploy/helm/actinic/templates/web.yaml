{{- if .Values.web.command }}
{{- $name := print .Release.Name "-web" }}
{{- $own := mergeOverwrite (deepCopy .Values.pods) .Values.web }}
{{- $env := list (dict "name" "ACTINIC_ADDRESS" "value" "auto") }}
{{- $pod := dict "root" . "component" "web" "own" $own "args" (list "--num-cpus" 0 "--num-gpus" 0) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: {{ $own.replicas }}
  strategy: { rollingUpdate: { maxUnavailable: 0, maxSurge: 1 } }
  selector:
    matchLabels: {{- include "actinic.selector" (list . "web") | nindent 6 }}
  template:
    metadata: {{- include "actinic.metadata" $pod | nindent 6 }}
    spec:
      {{- include "actinic.pod" $pod | nindent 6 }}
      {{- include "actinic.spread" $pod | nindent 6 }}
      # The node and its driver use each other's process ids.
      shareProcessNamespace: true
      # A sidecar starts before the program, and gets SIGTERM after its end.
      initContainers:
        - {{ include "actinic.node" $pod | indent 10 | trim }}
          restartPolicy: Always
      containers:
        - name: web
          {{- include "actinic.container" (merge (dict "env" $env) $pod) | nindent 10 }}
          {{- include "actinic.resources" $pod | nindent 10 }}
          command: {{ toJson $own.command }}
          ports:
            - { name: web, containerPort: {{ $own.port }} }
          readinessProbe: { httpGet: { path: {{ quote $own.readyPath }}, port: web }, periodSeconds: 2, timeoutSeconds: 5 }
---
{{ include "actinic.budget" $pod }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  type: {{ $own.serviceType }}
  selector: {{- include "actinic.selector" (list . "web") | nindent 4 }}
  ports:
    - { name: web, port: 80, targetPort: web }
{{- end }}
