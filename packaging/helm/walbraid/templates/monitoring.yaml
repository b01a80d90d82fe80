{{- $labels := merge (include "walbraid.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "walbraid.name" . }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels:
      {{- include "walbraid.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: 15s
      # The alerts select this job.
      relabelings:
        - {action: replace, targetLabel: job, replacement: walbraid}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- $alerts := .Files.Get "monitoring/alerts.yaml" | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "walbraid.name" . }}
  labels: {{ toJson $labels }}
spec:
  groups:
    {{- required "the chart lacks monitoring/alerts.yaml; copy it with \"helm package\"" $alerts.groups | toYaml | nindent 4 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "walbraid.name" . }}-dashboard
  labels: {{ merge (dict) $labels (dict "grafana_dashboard" "1") | toJson }}
data:
  walbraid.json: {{ .Files.Get "monitoring/dashboard.json" | toJson }}
{{- end }}
