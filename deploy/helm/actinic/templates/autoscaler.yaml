{{- $kinds := dict }}
{{- $templates := list }}
{{- range $group, $own := .Values.workers }}
{{- if $own.autoscale }}
{{- $template := print $.Release.Name "-worker-" $group }}
{{- $kind := dict "resources" (include "actinic.units" $own | fromJson) "labels" ($own.labels | default dict) "template" $template }}
{{- $_ := set $kinds $group (merge $kind $own.autoscale) }}
{{- $templates = append $templates $template }}
{{- end }}
{{- end }}
{{- if $kinds }}
{{- $name := print .Release.Name "-autoscaler" }}
{{- $config := dict "provider" (dict "kubernetes" dict) "idle_seconds" .Values.autoscaler.idleSeconds "start_seconds" (.Values.autoscaler.startSeconds | default 300) "kinds" $kinds | toYaml }}
{{- $own := mergeOverwrite (deepCopy .Values.pods) (dict "cpus" "100m" "memory" "256Mi" "serviceAccount" $name) }}
{{- $_ := set $own.annotations "checksum/config" (sha256sum $config) }}
{{- $pod := dict "root" . "component" "autoscaler" "own" $own "configMap" $name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: 1
  # Two autoscalers would start each node twice.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "actinic.selector" (list . "autoscaler") | nindent 6 }}
  template:
    metadata: {{- include "actinic.metadata" $pod | nindent 6 }}
    spec:
      {{- include "actinic.pod" $pod | nindent 6 }}
      containers:
        - name: autoscaler
          {{- include "actinic.container" $pod | nindent 10 }}
          {{- include "actinic.resources" $pod | nindent 10 }}
          args: [autoscale, /config/autoscale.yaml, --address, {{ include "actinic.heads" . | quote }}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  autoscale.yaml: | {{- $config | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - { apiGroups: [""], resources: [podtemplates], resourceNames: {{ toJson $templates }}, verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [create, list, delete] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
{{- end }}
