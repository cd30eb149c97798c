{{/* The labels of all pods of the release. */}}
{{- define "actinic.labels" -}}
app.kubernetes.io/name: actinic
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of one component. Takes the root and the component's name. */}}
{{- define "actinic.selector" -}}
{{ include "actinic.labels" (first .) }}
app.kubernetes.io/component: {{ last . | quote }}
{{- end }}

{{/* The domain in which each head has its name. */}}
{{- define "actinic.domain" -}}
{{ .Release.Name }}-head.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of all heads. */}}
{{- define "actinic.heads" -}}
{{- range $index := until (int .Values.heads.replicas) -}}
{{ if $index }},{{ end }}{{ $.Release.Name }}-head-{{ $index }}.{{ include "actinic.domain" $ }}:7000
{{- end }}
{{- end }}

{{/* The given token, else the one in the cluster, else a new one. It is stored in the values, so that all templates get the same. */}}
{{- define "actinic.token" -}}
{{- if not .Values.token }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-token") | default dict }}
{{- $kept := dig "data" "token" "" $secret | b64dec }}
{{- $_ := set .Values "token" ($kept | default (print (randAlphaNum 48) ".sha256-auto")) }}
{{- end }}
{{- .Values.token }}
{{- end }}

{{/* The following templates take `root`, the `component`, and its settings as `own`. */}}

{{- define "actinic.metadata" -}}
{{- $values := .root.Values }}
{{- $annotations := deepCopy .own.annotations }}
{{- if not $values.tokenSecret }}
{{- /* Pods read the Secret at their start, so a new token must replace them. */}}
{{- $_ := set $annotations "checksum/token" (print (include "actinic.token" .root) $values.previousToken | sha256sum) }}
{{- end -}}
labels: {{- include "actinic.selector" (list .root .component) | nindent 2 }}
annotations: {{ toJson $annotations }}
{{- end }}

{{- define "actinic.pod" -}}
automountServiceAccountToken: {{ eq .component "autoscaler" }}
{{- with .own.serviceAccount }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
nodeSelector: {{ toJson .own.nodeSelector }}
tolerations: {{ toJson .own.tolerations }}
# The drain, and time to end: a node may need two minutes to hand over a replica of the control store.
terminationGracePeriodSeconds: {{ add .own.graceSeconds 130 }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  fsGroup: 10001
  # A change of the group at each start would make the cluster's key readable, and the node would refuse it.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
volumes:
  - { name: tmp, emptyDir: {} }
  - { name: shm, emptyDir: { medium: Memory } }
  {{- with .configMap }}
  - { name: config, configMap: { name: {{ . }} } }
  {{- end }}
{{- end }}

{{/* Further variables are in `env`. */}}
{{- define "actinic.container" -}}
{{- $secret := .root.Values.tokenSecret | default (print .root.Release.Name "-token") -}}
image: {{ .own.image | default .root.Values.image | quote }}
securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
volumeMounts:
  - { name: tmp, mountPath: /tmp }
  - { name: shm, mountPath: /dev/shm }
  {{- if eq .component "head" }}
  - { name: data, mountPath: /data }
  {{- else if .configMap }}
  - { name: config, mountPath: /config }
  {{- end }}
env:
  - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: ACTINIC_RUN_DIR, value: /tmp/actinic }
  - { name: ACTINIC_TOKEN, valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: token } } }
  - { name: ACTINIC_PREVIOUS_TOKEN, valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: previousToken, optional: true } } }
  {{- range concat (.env | default list) .own.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "actinic.resources" -}}
resources:
  requests: { cpu: {{ quote .own.cpus }}, memory: {{ quote .own.memory }} }
  limits:
    memory: {{ quote .own.memory }}
    {{- with .own.gpus }}
    nvidia.com/gpu: {{ quote . }}
    {{- end }}
{{- end }}

{{/* A container that runs a node. `args` are its own arguments, and `started` is the command of its startup probe. */}}
{{- define "actinic.node" -}}
name: node
{{ include "actinic.container" . }}
{{ include "actinic.resources" . }}
args:
  {{- $origin := eq .component "head" | ternary "--heads" "--join" }}
  {{- $common := list "start" "--block" $origin (include "actinic.heads" .root) "--join-wait" 600 "--grace" (int .own.graceSeconds) }}
  {{- range concat $common .args .own.args }}
  - {{ quote . }}
  {{- end }}
startupProbe:
  exec: { command: {{ .started | default (list "actinic" "status") | toJson }} }
  periodSeconds: 2
  timeoutSeconds: 15
  failureThreshold: 1800
livenessProbe: { exec: { command: [actinic, status] }, periodSeconds: 20, timeoutSeconds: 15 }
{{- end }}

{{/* Prefers different machines. */}}
{{- define "actinic.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "actinic.selector" (list .root .component) | nindent 8 }}
{{- end }}

{{- define "actinic.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .root.Release.Name }}-{{ .component }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "actinic.selector" (list .root .component) | nindent 6 }}
{{- end }}

{{/* The resources of a worker group, as JSON. Takes the group's settings. */}}
{{- define "actinic.units" -}}
{{ merge (dict "CPU" .cpus "GPU" (.gpus | default 0)) (.resources | default dict) | toJson }}
{{- end }}
