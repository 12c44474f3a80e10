{{- $name := include "sihai.name" . }}
{{- $zones := .Values.zones }}
{{- $tls := .Values.tls }}
{{- $readsMachine := include "sihai.readsMachine" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node gets ready alone, so an ordered start would wait for ever.
  podManagementPolicy: Parallel
  # Under that policy, a rolling update would stop a second pod while one is down. docs/deploy.md has the steps.
  updateStrategy: {type: OnDelete}
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "sihai.selector" . }}
  template:
    metadata:
      labels: {{ include "sihai.selector" . }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "sihai.pod" . | nindent 6 }}
      {{- with include "sihai.serviceAccountName" . }}
      serviceAccountName: {{ . }}
      {{- end }}
      # A drain takes at most --drain-delay and 8 s.
      terminationGracePeriodSeconds: 30
      {{- if or $zones.names .Values.onePodPerMachine }}
      affinity:
        {{- with $zones.names }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: {{ $zones.label }}, operator: In, values: {{ toJson . }}}
        {{- end }}
        {{- if .Values.onePodPerMachine }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "sihai.selector" . }}
        {{- end }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: {{ $zones.label }}
          maxSkew: 1
          {{- if $zones.required }}
          # Otherwise two pods in one of two zones would count as even.
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{ include "sihai.selector" . }}
      {{- if $readsMachine }}
      initContainers:
        - name: zone
          {{- include "sihai.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "read-zone.sh" | trim | nindent 14 }}
          env:
            - {name: LABEL, value: {{ $zones.label }}}
            - name: MACHINE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          # The node's, which adds nothing to the pod's needs and keeps its class of service.
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: api, mountPath: /etc/sihai/api, readOnly: true}
            - {name: zone, mountPath: /etc/sihai/zone}
      {{- end }}
      containers:
        - name: sihai
          {{- include "sihai.container" . | nindent 10 }}
          args:
            - serve
            {{- if .Values.join }}
            - --join={{ .Values.join }}
            {{- else }}
            - --initial-members={{ range until (int .Values.initialMembers) }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.$(DOMAIN):16379{{ end }}
            {{- end }}
            - --advertise=$(POD).$(DOMAIN)
            - --cluster-secret-file=/etc/sihai/secrets/cluster-secret
            - --requirepass-file=/etc/sihai/secrets/password
            # Time for the Service to stop sending new connections.
            - --drain-delay=5s
            {{- if $readsMachine }}
            - --config=/etc/sihai/zone/zone.toml
            {{- end }}
            {{- if $tls.secretName }}
            - --tls-mode={{ $tls.mode }}
            - --tls-auth-clients={{ include "sihai.flagValue" $tls.authClients }}
            {{- end }}
            {{- with .Values.valueCache }}
            - --value-cache-bytes={{ . }}
            {{- end }}
            {{- range $flag, $value := .Values.settings }}
            - {{ printf "--%s=%s" $flag (include "sihai.flagValue" $value) | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: {{ $name }}-nodes.$(NAMESPACE).svc.{{ .Values.clusterDomain }}
            {{- if not $readsMachine }}
            # Empty, which counts as unset, where Kubernetes doesn't copy this label from the machine to the pod.
            - name: SIHAI_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ $zones.label }}']"}
            {{- end }}
            {{- if $tls.secretName }}
            {{- include "sihai.tlsEnv" . | nindent 12 }}
            # For subcommands, since the certificate needn't name 127.0.0.1.
            - {name: SIHAI_ADDR, value: "$(POD).$(DOMAIN):6379"}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: http, containerPort: 8379}
            - {name: peer, containerPort: 16379}
          # A pod isn't ready before this has passed once, so evictions wait until it has caught up.
          # A restart wouldn't help a node that waits for its peers, hence a limit of a day.
          startupProbe:
            httpGet: {path: /readyz, port: http{{ if $tls.secretName }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 43200
          # Not /readyz, which can fail on all nodes together while they serve, and would empty the Service.
          readinessProbe:
            httpGet: {path: /servez, port: http{{ if $tls.secretName }}, scheme: HTTPS{{ end }}}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /healthz, port: http{{ if $tls.secretName }}, scheme: HTTPS{{ end }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Data may take about half of the memory limit. A CPU limit would delay heartbeats.
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "sihai.secretMounts" . | nindent 12 }}
            # For the log that `sihai restore` sorts.
            - {name: tmp, mountPath: /tmp}
            {{- if $readsMachine }}
            - {name: zone, mountPath: /etc/sihai/zone, readOnly: true}
            {{- end }}
            {{- if .Values.backup.claimName }}
            - {name: backups, mountPath: /backups}
            {{- end }}
      volumes:
        {{- include "sihai.secretVolumes" . | nindent 8 }}
        - name: tmp
          emptyDir: {}
        {{- if $readsMachine }}
        - name: zone
          emptyDir: {}
        # Only the init container mounts it.
        - name: api
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- with .Values.backup.claimName }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
