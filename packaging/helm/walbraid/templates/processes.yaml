{{- $values := .Values }}
{{- $repository := required "set image.repository to an image built from compose/Dockerfile" $values.image.repository }}
{{- $host := ternary (printf "[%s]" $values.listenAddress) $values.listenAddress (contains ":" $values.listenAddress) }}
{{- range $component, $command := dict "producer" "produce" "consumer" "consume" "exporter" "export" "status" "status" }}
{{- $process := get $values $component }}
{{- if $process.enabled }}
{{- $name := printf "%s-%s" (include "walbraid.name" $) $component }}
{{- $own := dict "app.kubernetes.io/component" $component }}
{{- $selector := merge (include "walbraid.selector" $ | fromYaml) $own }}
{{- $labels := merge (include "walbraid.labels" $ | fromYaml) $own }}
{{- $annotations := dict "checksum/config" (sha256sum $values.config) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ int $process.replicas }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict) $labels $values.podLabels | toJson }}
      annotations: {{ merge $annotations $values.podAnnotations | toJson }}
    spec:
      {{- with $values.serviceAccountName }}
      serviceAccountName: {{ toJson . }}
      {{- end }}
      automountServiceAccountToken: false
      # walbraid reads every variable whose name starts with WALBRAID_.
      enableServiceLinks: false
      {{- with $values.podSecurityContext }}
      securityContext: {{ toJson . }}
      {{- end }}
      {{- with $values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ toJson . }}
        {{- end }}
      {{- end }}
      {{- with $values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with $values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- if $values.affinity }}
      affinity: {{ toJson $values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ toJson $selector }}
      {{- end }}
      containers:
        - name: {{ $component }}
          image: {{ printf "%s:%s" $repository (default $.Chart.AppVersion $values.image.tag) | toJson }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          command: [walbraid]
          args:
            - {{ $command }}
            - --config=/etc/walbraid/walbraid.toml
            - --log-format={{ $values.logFormat }}
            {{- $listen := ternary "--listen" "--set=metrics.listen" (eq $component "status") }}
            - {{ printf "%s=%s:%d" $listen $host (int $process.port) | toJson }}
            {{- if eq $component "producer" }}
            - --set=producer.spool_directory=/var/spool/walbraid
            {{- end }}
            {{- range $process.extraArgs }}
            - {{ include "walbraid.literal" . }}
            {{- end }}
          env:
            {{- range $variable, $value := merge (dict) $values.env (dict "TMPDIR" "/tmp") }}
            - name: {{ toJson $variable }}
              value: {{ include "walbraid.literal" $value }}
            {{- end }}
            {{- range $key, $secret := $values.secretKeys }}
            - name: WALBRAID_{{ $key | replace "." "_" | upper }}
              valueFrom:
                secretKeyRef: {{ toJson $secret }}
            {{- end }}
          ports:
            - name: http
              containerPort: {{ int $process.port }}
          # /health asks no server, so an outage of a database or of Kafka restarts nothing.
          livenessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- with $process.resources }}
          resources: {{ toJson . }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: config, mountPath: /etc/walbraid, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if eq $component "producer" }}
            - {name: spool, mountPath: /var/spool/walbraid}
            {{- end }}
            {{- range $index, $secret := $values.secretFiles }}
            - name: secret-{{ $index }}
              mountPath: {{ printf "/etc/walbraid-secrets/%s" $secret | toJson }}
              readOnly: true
            {{- end }}
      volumes:
        - name: config
          {{- if $values.configSecret }}
          secret:
            secretName: {{ toJson $values.configSecret }}
            defaultMode: 288 # 0440
          {{- else }}
          configMap:
            name: {{ include "walbraid.name" $ }}-config
          {{- end }}
        - name: tmp
          emptyDir: {}
        {{- if eq $component "producer" }}
        - name: spool
          {{- if $values.spool.storageClassName }}
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                storageClassName: {{ toJson $values.spool.storageClassName }}
                resources:
                  requests:
                    storage: {{ toJson $values.spool.size }}
          {{- else }}
          emptyDir:
            sizeLimit: {{ toJson $values.spool.size }}
          {{- end }}
        {{- end }}
        {{- range $index, $secret := $values.secretFiles }}
        - name: secret-{{ $index }}
          secret:
            secretName: {{ toJson $secret }}
            defaultMode: 288 # 0440
        {{- end }}
{{- if gt (int $process.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  maxUnavailable: 1
  # Pods are not ready while a database is down. That must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- if eq $component "status" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector: {{ toJson $selector }}
  ports:
    - {name: http, port: 80, targetPort: http}
{{- end }}
{{- end }}
{{- end }}
