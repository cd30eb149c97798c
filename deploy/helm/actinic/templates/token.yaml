{{- if not .Values.tokenSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-token
  # The volumes of the heads outlive the release, and need this token.
  annotations: { helm.sh/resource-policy: keep }
data:
  token: {{ include "actinic.token" . | b64enc | quote }}
  {{- with .Values.previousToken }}
  previousToken: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
