{{/*
The declaration: the values `policies` and `robots`, which the leader applies without a restart.
The Pod template of the Trow nodes must not use anything in this file.
`helm upgrade --reuse-values` omits both values if the release predates them, and null removes any of their keys.
*/}}

{{/* A comma-separated list of what the values declare, or nothing. An empty policy counts, so that it is rejected. */}}
{{- define "trow.declared" -}}
{{- $policies := .Values.policies | default dict -}}
{{- $declared := list -}}
{{- range list "access" "image" "retention" "replication" -}}
  {{- if not (kindIs "invalid" (index $policies .)) }}{{ $declared = append $declared . }}{{ end -}}
{{- end -}}
{{- range list "trustRoots" "pins" -}}
  {{- if index $policies . }}{{ $declared = append $declared . }}{{ end -}}
{{- end -}}
{{- if .Values.robots }}{{ $declared = append $declared "robots" }}{{ end -}}
{{- if and $declared (not .Values.kubernetes.enabled) -}}
  {{- fail (printf "policies and robots: require kubernetes.enabled=true, because Trow reads them through the Kubernetes API. Enable it, or remove these values and use `trow apply`: %s" (join ", " $declared)) -}}
{{- end -}}
{{- join "," $declared -}}
{{- end }}

{{/* declaration.yaml. Its lists are always present, because only an explicit empty list lets the leader prune. */}}
{{- define "trow.declaration" -}}
{{- $given := .Values.policies | default dict -}}
{{- $policies := dict "trustRoots" ($given.trustRoots | default list) "pins" ($given.pins | default list) -}}
{{- range $name := list "access" "image" "retention" "replication" -}}
  {{- $policy := deepCopy (pick $given $name) | values | first -}}
  {{- $path := print "policies." $name -}}
  {{- if kindIs "string" $policy -}}
    {{- $policy = $policy | trimPrefix "\ufeff" | replace "\r\n" "\n" -}}
    {{- if not (trim $policy) }}{{ $policy = "" }}{{ end -}}
  {{- else -}}
    {{- include "trow.preparePolicy" (dict "path" $path "value" $policy) -}}
  {{- end -}}
  {{- if $policy -}}
    {{- $_ := set $policies $name $policy -}}
  {{- else if not (kindIs "invalid" $policy) -}}
    {{- fail (printf "%s: the policy is empty. To stop declaring it, remove the value or set it to null" $path) -}}
  {{- end -}}
{{- end -}}
{{- if $given.holdReplication }}{{ $_ := set $policies "holdReplication" true }}{{ end -}}
{{- range $key, $value := $given.confirm -}}
  {{- if $value }}{{ $_ := merge $policies (dict "confirm" (dict $key $value)) }}{{ end -}}
{{- end -}}
{{- /* toYaml returns nothing if it fails. */ -}}
{{- $text := dict "policies" $policies "robots" (include "trow.robots" . | fromJsonArray) | toYaml -}}
{{- if not $text }}{{ fail "policies: cannot be written as YAML. Remove any control characters" }}{{ end -}}
{{- printf "version: 1\n%s\n" $text -}}
{{- end }}

{{/*
Prepares the `value` at `path` in a policy that is a mapping. Prints nothing.
Removes null keys in place, so that one values file can remove what another has set. Helm does not merge lists, so their items are kept as they are.
Rejects scalars that Helm may have changed: it reads 1.10 as 1.1, 1.0 as 1 and `on` as true, and rounds numbers beyond 15 digits.
*/}}
{{- define "trow.preparePolicy" -}}
{{- $value := .value -}}
{{- if kindIs "map" $value -}}
  {{- range $key, $item := $value -}}
    {{- if not (kindIs "invalid" $item) -}}
      {{- include "trow.preparePolicy" (dict "path" (print $.path "." $key) "value" $item) -}}
    {{- else if not (contains "[" $.path) -}}
      {{- $_ := unset $value $key -}}
    {{- end -}}
  {{- end -}}
{{- else if kindIs "slice" $value -}}
  {{- range $index, $item := $value -}}
    {{- include "trow.preparePolicy" (dict "path" (printf "%s[%d]" $.path $index) "value" $item) -}}
  {{- end -}}
{{- else if not (or (kindIs "string" $value) (kindIs "invalid" $value)) -}}
  {{- $isPattern := regexMatch "\\.(tags|forbidTags|except|repos)(\\[[0-9]+\\])?$" .path -}}
  {{- $isInexact := and (kindIs "float64" $value) (not (regexMatch "^-?[0-9]{1,15}$" (toJson $value))) -}}
  {{- if or $isPattern $isInexact -}}
    {{- fail (printf "%s: YAML read this value as %s, which may differ from what you wrote. Put it in quotes, or use --set-string" .path (toJson $value)) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The robot accounts as JSON, without null fields. Duplicates are rejected here, because a first install has no configuration check. */}}
{{- define "trow.robots" -}}
{{- $robots := list -}}
{{- $names := dict -}}
{{- $owners := dict -}}
{{- range $index, $given := .Values.robots -}}
  {{- $robot := dict -}}
  {{- range $key, $value := $given }}{{ if $value }}{{ $_ := set $robot $key $value }}{{ end }}{{ end -}}
  {{- if hasKey $names $robot.name -}}
    {{- fail (printf "robots[%d].name: %s is declared twice" $index $robot.name) -}}
  {{- end -}}
  {{- $secret := printf "the key %s of the Secret %s" ($robot.secretKey | default "password") $robot.existingSecret -}}
  {{- with get $owners $secret -}}
    {{- fail (printf "robots[%d].existingSecret: the robot account %s already uses %s. Each account needs its own secret" $index . $secret) -}}
  {{- end -}}
  {{- $_ := set $names $robot.name true -}}
  {{- $_ := set $owners $secret $robot.name -}}
  {{- $robots = append $robots $robot -}}
{{- end -}}
{{- toJson $robots -}}
{{- end }}
