{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels: {{- include "actinic.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # All ports, since workers listen on free ones.
    - from:
        - podSelector:
            matchLabels: {{- include "actinic.labels" . | nindent 14 }}
    # A named port matches only the pods that declare it.
    - ports: [{ port: node }]
      from: {{ toJson .Values.networkPolicy.submitFrom }}
    - ports: [{ port: http }]
      from: {{ toJson .Values.networkPolicy.httpFrom }}
    - ports: [{ port: web }]
{{- end }}
