{{/* The start of each object's name. A Service's name must start with a letter and have no dot. */}}
{{- define "walbraid.name" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (hasPrefix "walbraid" $name) -}}
{{- $name = printf "walbraid-%s" $name -}}
{{- end -}}
{{- if gt (len $name) 50 -}}
{{- $name = printf "%s-%s" (trunc 41 $name) (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "walbraid.selector" -}}
app.kubernetes.io/name: walbraid
app.kubernetes.io/instance: {{ .Release.Name | toJson }}
{{- end -}}

{{- define "walbraid.labels" -}}
{{ include "walbraid.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | toJson }}
app.kubernetes.io/managed-by: {{ .Release.Service | toJson }}
{{- end -}}

{{/* A user's text as an argument or a variable. Kubernetes would expand $(NAME) in it. */}}
{{- define "walbraid.literal" -}}
{{- . | replace "$" "$$" | toJson -}}
{{- end -}}
