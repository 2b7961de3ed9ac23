{{/*
trow.toml: the chart's settings, overridden by `config`.
Every change restarts the nodes, so nothing here may depend on the number of replicas.
Nodes could reload [upstream] and [prefixes], but a restart makes an invalid setting stop the rollout at one node.
Settings that have two names use the older one, which every version of the image accepts.
*/}}
{{- define "trow.settings" -}}
{{- $name := include "trow.name" .root -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $any := include "trow.listenAddress" .root -}}
{{- with .root.Values -}}
{{- $server := dict "listen" (print $any ":5000") "stop_within" "10m" "hostnames" (include "trow.hostnames" $.root | fromJsonArray) -}}
{{- $cluster := dict "peer_listen" (print $any ":5001") "join" (list (printf "%s-peers:5001" $name)) "level_delay" "24h" -}}
{{- $auth := dict "htpasswd" "/config/htpasswd" "anonymous_pull" .auth.anonymousPull -}}
{{- /* A volume may be a directory of the machine's disk, and at 85 % the machine removes images and Pods. */ -}}
{{- $cache := dict "high" "75%" "low" "65%" -}}
{{- $settings := dict "server" $server "ops" (dict "listen" (print $any ":5002")) "cluster" $cluster "auth" $auth "cache" $cache -}}
{{- if eq (toString (.console).enabled) "false" }}{{ $_ := set $server "console" false }}{{ end -}}
{{- if .tls.existingSecret }}{{ $_ := set $server "tls" (dict "cert" "/tls/tls.crt" "key" "/tls/tls.key") }}{{ end -}}
{{- if .auth.existingSecret }}{{ $_ := set $auth "htpasswd" "/users/htpasswd" }}{{ end -}}
{{- if .auth.catalogChallenge }}{{ $_ := set $auth "catalog_challenge" true }}{{ end -}}
{{- with .auth.sessionTTL | default .auth.loginLife }}{{ $_ := set $auth "login_life" . }}{{ end -}}
{{- if (.auth.sso).existingSecret }}{{ $_ := merge $auth (dict "sso" (dict "client_secret_file" "/sso/client-secret")) }}{{ end -}}
{{- range $key, $value := dict "recheck_interval" (.auth.sso).recheckInterval "grace" (.auth.sso).grace "max_login_age" (.auth.sso).maxLoginAge "max_token_ttl" (.auth.sso).maxTokenTTL -}}
  {{- if $value }}{{ $_ := merge $auth (dict "sso" (dict $key $value)) }}{{ end -}}
{{- end -}}
{{- if .cluster.existingSecret }}{{ $_ := set $cluster "dir" "/cluster" }}{{ end -}}
{{- if .upstreams.existingSecret }}{{ $_ := set $settings "upstream" (dict "auth_file" "/upstreams/config.json") }}{{ end -}}
{{- if .webhook.enabled -}}
  {{- /* Private control planes reach machines on 443 and 10250 alone. */ -}}
  {{- $webhook := dict "listen" (print $any ":10250") "service" (printf "%s-webhook.%s" $name $namespace) -}}
  {{- if .webhook.tls.existingSecret }}{{ $_ := set $webhook "tls" (dict "cert" "/webhook/tls.crt" "key" "/webhook/tls.key") }}{{ end -}}
  {{- $_ := set $settings "webhook" $webhook -}}
{{- end -}}
{{- if .kubernetes.enabled -}}
  {{- $kubernetes := dict "set" $name -}}
  {{- if include "trow.writesWebhook" $.root }}{{ $_ := set $kubernetes "webhooks" "/config/webhooks.yaml" }}{{ end -}}
  {{- if and .access (not .access.roles) }}{{ $_ := set $kubernetes "roles" false }}{{ end -}}
  {{- $_ := set $settings "kubernetes" $kubernetes -}}
  {{- $_ := set $settings "retention" (dict "running" (not (not (.retention).running))) -}}
{{- else -}}
  {{- $_ := set $cluster "bootstrap_expect" (int .kubernetes.expect) -}}
  {{- /* A scale-up may start a drained node on its old volume. */ -}}
  {{- $_ := set $cluster "rejoin" true -}}
{{- end -}}
{{- range $section, $values := dict "cache" .cache "gc" .gc "scrub" .scrub -}}
  {{- range $key, $value := $values -}}
    {{- if $value }}{{ $_ := merge $settings (dict $section (dict (snakecase $key) $value)) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- /* Only what differs from the nodes' defaults, so that a version which knows no [audit] can come back. */ -}}
{{- $audit := dict -}}
{{- range $key, $value := .audit -}}
  {{- if ne $value (get (dict "pulls" true "addresses" true "stdout" false) $key) }}{{ $_ := set $audit (snakecase $key) $value }}{{ end -}}
{{- end -}}
{{- with $audit }}{{ $_ := set $settings "audit" . }}{{ end -}}
{{- if (.scan).enabled -}}
  {{- $scan := dict "enabled" true -}}
  {{- range $key, $value := pick .scan "repos" "platforms" "database" "javaDatabase" -}}
    {{- if $value }}{{ $_ := set $scan (snakecase $key) $value }}{{ end -}}
  {{- end -}}
  {{- $_ := set $settings "scan" $scan -}}
{{- end -}}
{{- $events := dict -}}
{{- range $name, $values := .events -}}
  {{- $receiver := pick $values "url" "types" "repos" -}}
  {{- range $key := list "tags" "mediaTypes" "artifactTypes" "origin" -}}
    {{- with get $values $key }}{{ $_ := set $receiver (snakecase $key) . }}{{ end -}}
  {{- end -}}
  {{- if eq (toString $values.attachments) "false" }}{{ $_ := set $receiver "attachments" false }}{{ end -}}
  {{- if $values.tokenSecret }}{{ $_ := set $receiver "token_file" (printf "/event-token-%s/token" $name) }}{{ end -}}
  {{- if $values.existingSecret }}{{ $_ := set $receiver "secret_file" (printf "/event-secret-%s/token" $name) }}{{ end -}}
  {{- if $values.caSecret }}{{ $_ := set $receiver "ca_file" (printf "/event-ca-%s/ca.crt" $name) }}{{ end -}}
  {{- if $values.useProxy }}{{ $_ := set $receiver "use_proxy" true }}{{ end -}}
  {{- if $values.sendSecret -}}
    {{- if not $values.existingSecret }}{{ fail (printf "events.%s.existingSecret: required when sendSecret is true" $name) }}{{ end -}}
    {{- $_ := set $receiver "send_secret" true -}}
  {{- end -}}
  {{- $_ := set $events $name $receiver -}}
{{- end -}}
{{- with $events }}{{ $_ := set $settings "events" . }}{{ end -}}
{{- $remotes := dict -}}
{{- range $name, $values := .remotes -}}
  {{- $remote := dict -}}
  {{- range $key := list "endpoint" "connectTo" "allowPrivate" "insecure" "realms" "bandwidth" -}}
    {{- with get $values $key }}{{ $_ := set $remote (snakecase $key) . }}{{ end -}}
  {{- end -}}
  {{- if $values.existingSecret }}{{ $_ := set $remote "auth_file" (printf "/remote-auth-%s/config.json" $name) }}{{ end -}}
  {{- if $values.caSecret }}{{ $_ := set $remote "ca" (printf "/remote-ca-%s/ca.crt" $name) }}{{ end -}}
  {{- $_ := set $remotes $name $remote -}}
{{- end -}}
{{- with $remotes }}{{ $_ := set $settings "remote" . }}{{ end -}}
{{- $own := fromToml .config -}}
{{- if kindIs "string" $own.Error }}{{ fail (printf "config: invalid TOML: %s" $own.Error) }}{{ end -}}
{{- include "trow.mergeSettings" (list $settings $own) -}}
{{- /*
Clients that log in send their password to the token URL of the host that they have requested. An Ingress terminates TLS.
With `extra_realms`, any other client gets this node's own URL, so that the mirror never needs the Ingress.
*/ -}}
{{- $realms := list -}}
{{- if and .ingress.enabled .ingress.tlsSecret .ingress.host (not (hasKey $auth "realm")) (not (hasKey $server "trusted_proxies")) -}}
  {{- $_ := set $auth "realm" (printf "https://%s/v2/token" .ingress.host) -}}
  {{- range prepend (.ingress.extraHosts | default list) .ingress.host }}{{ $realms = append $realms (printf "https://%s/v2/token" .) }}{{ end -}}
{{- end -}}
{{- if and .mirror.enabled .mirror.url (not .tls.existingSecret) (or $realms (not (hasKey $auth "realm"))) (not (contains "$(" .mirror.url)) -}}
  {{- $realms = append $realms (printf "%s/v2/token" (trimSuffix "/" .mirror.url)) -}}
{{- end -}}
{{- with $realms }}{{ $_ := set $auth "extra_realms" (concat (get $auth "extra_realms" | default list) . | uniq) }}{{ end -}}
{{- toToml $settings -}}
{{- end -}}
{{- end }}

{{/* Merges the second table into the first, at every depth. Unlike with `mergeOverwrite`, false and empty values win too. */}}
{{- define "trow.mergeSettings" -}}
{{- $into := first . -}}
{{- range $key, $value := last . -}}
  {{- if and (kindIs "map" $value) (kindIs "map" (get $into $key)) -}}
    {{- include "trow.mergeSettings" (list (get $into $key) $value) -}}
  {{- else -}}
    {{- $_ := set $into $key $value -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
trow.toml as a Pod annotation, which the Pod mounts through the downward API. A Pod that restarts during a rollout
keeps the settings of its own revision. With a ConfigMap it would read the new ones.
*/}}
{{- define "trow.settingsAnnotation" -}}
{{- $settings := include "trow.settings" (dict "root" .) -}}
{{- if gt (len $settings) (mul 250 1024) -}}
  {{- fail "config: the settings exceed 250 KiB and do not fit into a Pod annotation" -}}
{{- end -}}
{{- if hasKey (.Values.podAnnotations | default dict) "trow.io/settings" -}}
  {{- fail "podAnnotations: trow.io/settings is reserved; use `config` to change settings" -}}
{{- end -}}
trow.io/settings: |
  {{- $settings | trim | replace "\n\n" "\n" | nindent 2 }}
{{- end }}
