{{- range $group, $settings := .Values.workers }}
{{- $own := mergeOverwrite (deepCopy $.Values.pods) $settings }}
{{- $component := print "worker-" $group }}
{{- $args := list }}
{{- /* The autoscaler adds the resources and labels of its pods. */}}
{{- if not $own.autoscale }}
{{- range $resource, $units := include "actinic.units" $own | fromJson }}
{{- $args = concat $args (list "--resource" (print $resource "=" $units)) }}
{{- end }}
{{- range $key, $value := $own.labels }}
{{- $args = concat $args (list "--label" (print $key "=" $value)) }}
{{- end }}
{{- end }}
{{- $pod := dict "root" $ "component" $component "own" $own "args" $args }}
---
{{- if $own.autoscale }}
apiVersion: v1
kind: PodTemplate
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
template:
  metadata: {{- include "actinic.metadata" $pod | nindent 4 }}
  spec:
    {{- include "actinic.pod" $pod | nindent 4 }}
    # A drained node must not start again.
    restartPolicy: Never
    containers:
      - {{ include "actinic.node" $pod | indent 8 | trim }}
{{- else }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
spec:
  replicas: {{ $own.replicas }}
  selector:
    matchLabels: {{- include "actinic.selector" (list $ $component) | nindent 6 }}
  template:
    metadata: {{- include "actinic.metadata" $pod | nindent 6 }}
    spec:
      {{- include "actinic.pod" $pod | nindent 6 }}
      containers:
        - {{ include "actinic.node" $pod | indent 10 | trim }}
{{- end }}
{{- end }}
