# Prometheus alerting rules for Trow. Add this file to `rule_files`.
#
# The `instance` label identifies a node, and the `namespace` label a cluster.
# Outside Kubernetes, add a `namespace` label if one Prometheus scrapes several clusters.
#
# Each `runbook_url` points to the manual in the Debian package. Replace it if you publish the manual on a web server.
groups:
  - name: trow
    rules:
      - alert: TrowNotScraped
        expr: up{job="trow"} == 0 or absent(up{job="trow"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape Trow {{ $labels.instance }}"
          description: >-
            Check that the node is running, and that `ops.listen` and the firewall allow Prometheus to connect.
            While no node is scraped, no other Trow alert can fire.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trownotscraped

      - alert: TrowNoQuorum
        expr: trow_raft_quorum == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no quorum"
          description: >-
            The node rejects writes and may serve stale tags. Pulls by digest still work.
            Run `trow cluster status` on it to find the unreachable nodes, then start them or fix the network.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trownoquorum

      - alert: TrowNodeDown
        expr: max by (namespace) (trow_members{state="down"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} Trow node(s) are unreachable"
          description: >-
            Run `trow cluster status` to identify the nodes, and restart them.
            Remove a node only if its disk is permanently lost, because it may store the last replica of a blob.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trownodedown

      - alert: TrowLostBlobs
        expr: max by (namespace) (trow_lost_blobs) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} blob(s) have no intact replica"
          description: >-
            Run `trow lost list` to find the images that cannot be pulled.
            Start a node that still stores the blobs, or run `trow lost repair BACKUP_DIR`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowlostblobs

      - alert: TrowNodeProblem
        expr: trow_node_problem > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports a problem: {{ $labels.kind }}"
          description: >-
            The node needs operator attention. Run `trow cluster status` for details and the recommended fix.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trownodeproblem

      - alert: TrowNodeWarning
        # One failed request is reported for up to 15 minutes. The Kubernetes API has its own alert.
        expr: trow_node_warning{kind!="kubernetes_unreachable"} > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports a warning: {{ $labels.kind }}"
          description: >-
            The node cannot use something that it depends on. Run `trow cluster status` for the cause and the recommended fix.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trownodewarning

      - alert: TrowBackupOverdue
        # For nightly backups. It cannot fire before the first successful one.
        expr: time() - max by (namespace) (trow_backup_last_success_timestamp_seconds > 0) > 36 * 3600
        labels:
          severity: warning
        annotations:
          summary: "The last complete Trow backup is {{ $value | humanizeDuration }} old"
          description: >-
            Check the output of the last `trow backup`, or the backup Job's log on Kubernetes.
            Exit code 4 means that the backup is incomplete because of lost blobs. Run `trow lost list`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowbackupoverdue

      - alert: TrowUnderReplicated
        expr: sum by (namespace) (trow_under_replicated_blobs) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} blob replica(s) are missing"
          description: >-
            Blobs have been under-replicated for 20 minutes. Check `trow cluster status` for full disks.
            If trow_repair_bytes_total is increasing, repair is making progress, and you can raise `repair.rate`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowunderreplicated

      - alert: TrowDamagedBlobs
        expr: increase(trow_damaged_blobs_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found corrupt blobs"
          description: >-
            Trow quarantines corrupt files and fetches intact replicas from other nodes.
            If the alert recurs, replace the disk.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowdamagedblobs

      - alert: TrowWrongMetadata
        expr: trow_scrub_state_wrong > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has corrupt or inconsistent metadata"
          description: >-
            The scrub could not repair the metadata automatically.
            Run `trow cluster status` to see whether to start other nodes or replace this one.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowwrongmetadata

      - alert: TrowDiskNearlyFull
        # The cache counts as free space, because it is evicted when space is needed.
        expr: (trow_disk_bytes{kind="free"} + ignoring(kind) trow_cache_bytes) / ignoring(kind) trow_disk_bytes{kind="total"} < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk space left"
          description: >-
            Pushes can fail with HTTP 507 when the disk is full.
            Free up space, expand the disk or add a node.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowdisknearlyfull

      - alert: TrowUploadsNearLimit
        expr: trow_uploads_used_ratio > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its upload limit"
          description: >-
            At the limit, new uploads are rejected with HTTP 429.
            Raise `uploads.max_sessions` and `uploads.max_bytes`, or lower `uploads.expiry` if clients abandon uploads.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowuploadsnearlimit

      - alert: TrowServerErrors
        expr: >-
          sum by (instance) (rate(trow_http_requests_total{code=~"5.."}[5m]))
          / sum by (instance) (rate(trow_http_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of requests with HTTP 5xx"
          description: >-
            Search the node's log for status=5, then for the request_id of a failed request.
            503 usually means too few reachable nodes, 507 a full disk, and 500 an internal error.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowservererrors

      - alert: TrowFsyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(trow_raft_log_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a p99 fsync latency of {{ $value | humanizeDuration }}"
          description: >-
            Every write waits for an fsync on a majority of the voters.
            Move the data directory to a faster or dedicated disk, or reduce other I/O on it.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowfsyncslow

      - alert: TrowElections
        expr: increase(trow_raft_elections_total[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
          description: >-
            Check for restarts, slow disks, CPU overload and packet loss.
            On high-latency networks, raise `raft.heartbeat` and `raft.election`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowelections

      - alert: TrowCertificateExpires
        expr: trow_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Replace the files in `server.tls.cert` and `server.tls.key`. Trow reloads them without a restart.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowcertificateexpires

      - alert: TrowWebhookCertificateExpires
        expr: trow_webhook_certificate_expiry_timestamp_seconds - time() < 14 * 86400 or trow_webhook_ca_expiry_timestamp_seconds - time() < 45 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The webhook certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            If the CA is expiring, make sure that caBundle contains the output of `trow webhook ca`.
            If a certificate that you provided is expiring, replace it. Otherwise, check the node's log for renewal errors.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowwebhookcertificateexpires

      - alert: TrowRobotExpires
        expr: max by (namespace, robot) (trow_robot_expiry_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The secret of robot account {{ $labels.robot }} expires within 14 days or has expired"
          description: >-
            Run `trow robot rotate NAME` and update the clients within a day.
            If the account is unused, run `trow robot delete NAME`. For a declared account, change its secret and `expires` instead.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowrobotexpires

      - alert: TrowScopedRobotExpires
        expr: max by (namespace, robot) (trow_scoped_robot_expiry_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The secret of scoped robot account {{ $labels.robot }} expires within 14 days"
          description: >-
            Ask the account's team to run `trow robot rotate NAME` and update the pull secret, or to delete the account.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowscopedrobotexpires

      - alert: TrowRobotSecretExposed
        expr: max by (namespace) (trow_robot_secrets_exposed) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A user who has lost access knows a working secret of {{ $value }} robot accounts"
          description: >-
            Run `trow robot list` to find the accounts.
            Replace each secret with `trow robot rotate NAME --overlap 0s`, and update its clients.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowrobotsecretexposed

      - alert: TrowSsoRechecksFailing
        expr: max by (namespace) (trow_sso_rechecks_failing) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Rechecks of {{ $value }} single sign-on users have been failing for 30 minutes"
          description: >-
            Users who are disabled at the provider keep their access, and all others lose it after `auth.sso.grace`.
            Run `trow cluster status` for the cause, and check the provider and the client secret.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowssorechecksfailing

      - alert: TrowSsoUsersSuspended
        expr: max by (namespace) (trow_sso_users_mass_suspended) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} single sign-on users were suspended together"
          description: >-
            Their sessions and personal access tokens have stopped, probably because of a mistake or an outage at the provider.
            Run `trow audit --type sso.changed` for the cause.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowssouserssuspended

      - alert: TrowKubernetesSilent
        # The metric is 0 while the API is reachable.
        expr: trow_kubernetes_silent_since_timestamp_seconds > 0 and time() - trow_kubernetes_silent_since_timestamp_seconds > 600
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has been unable to reach the Kubernetes API for 10 minutes"
          description: >-
            Pulls and admission continue, but scaling, PodDisruptionBudget updates and ImagePolicy changes are delayed.
            Check the node's log, the API server, and any NetworkPolicy that restricts egress from Trow's Pods.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowkubernetessilent

      - alert: TrowDeclarationFailed
        # During a rolling upgrade, a declaration can fail until every node has the new version and settings.
        expr: max by (namespace) (trow_declaration_failed) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Trow has failed to apply the policies and robot accounts in its Helm values for 15 minutes"
          description: >-
            The previous state is still in force, and a new cluster may accept only the admin token.
            Run `trow cluster status` for the cause, then correct the values or the Secret that it names.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowdeclarationfailed

      - alert: TrowPolicyOverridden
        expr: max by (namespace) (trow_declaration_overridden_policies) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} declared policies have been overridden with the admin token for an hour"
          description: >-
            The policies in force differ from the Helm values. Run `trow cluster status` to list them.
            Add the emergency change to the values, or set the declared policy again with `--override`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowpolicyoverridden

      - alert: TrowPeerCertificateNotRenewed
        expr: trow_peer_certificate_expiry_timestamp_seconds - time() < 20 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to renew its peer certificate"
          description: >-
            The certificate is normally renewed a month before it expires. Check the node's log for the cause.
            Restarting the node issues a new certificate.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowpeercertificatenotrenewed

      - alert: TrowReplicationLagging
        expr: trow_replication_lag_seconds > trow_replication_max_lag_seconds
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The replication rule {{ $labels.rule }} has not caught up with its source within max_lag"
          description: >-
            Run `trow replication status` for the progress, and for the cause if the rule is stalled.
            This is expected during the first copy of a large registry.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowreplicationlagging

      - alert: TrowReplicationFailing
        expr: trow_replication_queue{state="failed"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The replication rule {{ $labels.rule }} has failed to copy {{ $value }} images or repositories"
          description: >-
            Run `trow replication status RULE` for the reasons. Other images are still copied.
            After you fix the cause, run `trow replication run RULE` to retry immediately.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowreplicationfailing

      - alert: TrowReplicationHeld
        expr: trow_replication_rule_held == 1
        labels:
          severity: warning
        annotations:
          summary: "The replication rule {{ $labels.rule }} is held and waits for approval"
          description: >-
            The rule copies nothing until you run `trow replication approve RULE`.
            If this cluster should not copy from the source, remove the rule.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowreplicationheld

      - alert: TrowScanWorkerDown
        # Fires 45 minutes after the last contact. The metric is 0 until a worker connects, so `for` also covers the setup.
        expr: time() - max by (namespace) (trow_scan_worker_timestamp_seconds) > 15 * 60
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The Trow scan worker has not connected for 45 minutes, or has never connected"
          description: >-
            New images are not scanned, and existing results are not updated. Run `trow scan status` and check the worker's log.
            Unless the Helm chart runs it with `kubernetes.enabled`, the access policy must grant the worker `cluster: [scan]`.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowscanworkerdown

      - alert: TrowScanDatabaseStale
        # The metric is 0 until the worker has a database, so `for` allows time for the first download.
        expr: time() - max by (namespace) (trow_scan_database_timestamp_seconds) > 3 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The vulnerability database is missing or more than 3 days old"
          description: >-
            Scans miss recently published vulnerabilities. Run `trow scan status` for the worker's last error.
            Check that Trow can pull `scan.database` from its upstream registry. In an air gap, import a newer database.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowscandatabasestale

      - alert: TrowImagesInUseNotCached
        # The second condition excludes clusters that do not pull their images through Trow.
        expr: >-
          sum by (namespace) (trow_cache_images_in_use{state!="complete"}) > 0
          and on (namespace) max by (namespace) (max_over_time(trow_cache_images_in_use{state="complete"}[7d])) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} upstream images in use may not be available during an outage"
          description: >-
            A new Kubernetes node could not start their Pods while the upstream registry is down. Run `trow cache check`
            to list them, and `trow warm --running` to fetch them.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowimagesinusenotcached

      - alert: TrowTrustRootStale
        expr: max by (namespace, root) (trow_trust_root_age_seconds) > 90 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The trust root {{ $labels.root }} is more than 90 days old"
          description: >-
            It stays valid, but may not verify new keyless signatures. Run `trow trust-root refresh` to see why it is not
            updated. In an air gap, import a current one.
          runbook_url: file:///usr/share/doc/trow/docs/troubleshooting/alerts.md#trowtrustrootstale
