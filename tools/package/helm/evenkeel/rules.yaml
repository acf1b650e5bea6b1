groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelDown
        expr: "up{job=\"evenkeel\"} == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "The process or its machine is down. Partitions stay available while they have a quorum. Restart the process; if its disk is lost, replace the node."
          manual: "docs/operations.md#replace-a-lost-machine"
      - alert: EvenkeelNotReady
        expr: "evenkeel_ready == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
          description: "Its /readyz endpoint gives the reason."
          manual: "docs/observing.md#what-each-process-tells"
      - alert: EvenkeelPartitionsDown
        expr: "max by (cluster) (evenkeel_cluster_partitions{copies=\"none\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have no in-sync replica on a running node"
          description: "Requests for their items fail. `evenkeel status` lists the partitions and the nodes to bring back."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelCatalogueDown
        expr: "sum by (cluster) (evenkeel_cluster_nodes) == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The catalogue has no leader"
          description: "Table creation and automatic repair are blocked. A majority of the catalogue's nodes must be up: start those that are down."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelMetadataDown
        expr: "max by (cluster) (evenkeel_metadata_complete) == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No metadata server is available"
          description: "Requests with cached routes still succeed; others fail. Start the servers that `evenkeel status` lists."
          manual: "docs/operations.md#metadata-servers-of-their-own"
      - alert: EvenkeelServerErrors
        expr: "sum by (cluster) (rate(evenkeel_router_requests_total{class=\"5xx\"}[5m])) / sum by (cluster) (rate(evenkeel_router_requests_total[5m])) > 0.01"
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests fail"
          description: "Clients get retryable errors. Check `evenkeel status` for missing nodes or replicas, and the dashboard for the cause."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelDiskFull
        expr: "max by (cluster, instance, node) (evenkeel_disk_full) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "The disk of node {{ $labels.node }} is full"
          description: "Puts may be rejected. `evenkeel status` names the shard and its directory. Delete items or tables, discard stream records, enlarge the disk, or add a node to its zone."
          manual: "docs/health.md#a-full-disk"
      - alert: EvenkeelCertificateEndsNow
        expr: "evenkeel_certificate_urgency > 2"
        for: 1h
        labels:
          severity: critical
        annotations:
          summary: "A certificate of {{ $labels.instance }} is about to expire"
          description: "Once it expires, the process cannot connect to the cluster. Run `evenkeel certs renew` and replace the files; no restart is needed."
          manual: "docs/security.md#renew-certificates"
      - alert: EvenkeelTableFails
        expr: "sum by (cluster, table) (rate(evenkeel_router_table_requests_total{outcome=\"failed\"}[5m])) / sum by (cluster, table) (rate(evenkeel_router_table_requests_total[5m])) > 0.01"
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests for table {{ $labels.table }} fail"
          description: "`evenkeel status` lists unavailable partitions and the nodes to bring back. `evenkeel availability` shows when the failures began, and the events at that time."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelApplicationsNotice
        expr: "sum by (cluster) (rate(evenkeel_router_requests_lost_total[5m])) / sum by (cluster) (rate(evenkeel_router_table_requests_total[5m])) > 0.001"
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests fail after all retries"
          description: "Applications see errors despite SDK retries. Check `evenkeel status` for missing nodes or replicas, and the dashboard for the cause."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelCanariesFail
        expr: "sum by (cluster, instance) (increase(evenkeel_canary_requests_total{outcome=\"lost\"}[5m])) > 2"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Requests of the canary {{ $labels.instance }} fail after all retries"
          description: "Applications near it see errors too. Run `evenkeel status` on that machine: its zone may be isolated."
          manual: "docs/observing.md#canaries"
      - alert: EvenkeelWrongAnswer
        expr: "sum by (cluster, instance) (increase(evenkeel_canary_wrong_answers_total[10m])) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "The canary {{ $labels.instance }} did not read what it had written"
          description: "This is a bug in Evenkeel: keep the logs of all nodes and routers. The canary's log shows the item and the mismatch."
          manual: "docs/observing.md#canaries"
      - alert: EvenkeelIssuerKeysMissing
        expr: "max by (cluster, instance, issuer) (evenkeel_router_issuer_keys) == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no signing keys of {{ $labels.issuer }}"
          description: "The router rejects all tokens of this issuer, so applications fail as their sessions expire. Its log says why the keys cannot be fetched."
          manual: "docs/users.md#roles"
      - alert: EvenkeelNoQuorum
        expr: "max by (cluster) (evenkeel_canary_partitions_without_quorum) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "At least {{ $value }} partitions have lost their quorum and reject writes"
          description: "Start the nodes that `evenkeel status` names."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelPartitionQuarantined
        expr: "max by (cluster, instance, node, partition) (evenkeel_partition_quarantined) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Partition {{ $labels.partition }} is quarantined on node {{ $labels.node }}"
          description: "Its background work crashed the node repeatedly. Other partitions keep serving. `evenkeel status` names the table and the cause. Keep the log of the node: this is a bug in Evenkeel."
          manual: "docs/health.md#replicas-that-do-not-count"
      - alert: EvenkeelArchiveMissing
        expr: "max by (cluster) (evenkeel_cluster_archive_missing) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Point-in-time recovery is enabled, but a server has no archive"
          description: "New writes may not be restorable. Add the [archive] section to the servers that `evenkeel status` names, or disable point-in-time recovery."
          manual: "docs/archive.md#a-missing-archive"
      - alert: EvenkeelClockOffset
        expr: "max by (cluster, instance, node) (evenkeel_clock_offset_seconds) > 0.2"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The clock of node {{ $labels.node }} is off by {{ $value }} seconds"
          description: "Check NTP on that machine. Meanwhile the node stamps writes with the time of its peers."
          manual: "docs/health.md#clocks"
      - alert: EvenkeelTimestampsInFuture
        expr: "max by (cluster, instance, node) (evenkeel_clock_future_seconds) > 1"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A partition led by node {{ $labels.node }} is {{ $value }} seconds in the future"
          description: "Backups stay complete, but times until then cannot be restored. `evenkeel status` names the table."
          manual: "docs/health.md#clocks"
      - alert: EvenkeelTransactionStuck
        expr: "max by (cluster, instance, node) (evenkeel_oldest_prepared_transaction_seconds) > 60"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "A transaction on node {{ $labels.node }} has been prepared for {{ $value }} seconds"
          description: "Writes to its keys are rejected until it finishes. `evenkeel status` names the partition and the error. The ledger and every partition in the transaction need a leader."
          manual: "docs/health.md#stuck-transactions"
      - alert: EvenkeelRegionsDiffer
        expr: "max by (cluster, table, region) (evenkeel_region_differences) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Table {{ $labels.table }} differs from region {{ $labels.region }} in {{ $value }} items"
          description: "Nothing is repaired automatically. `evenkeel region verify` lists the keys. Scrub both regions, then repair from the correct one."
          manual: "docs/regions.md#repair-a-difference"
      - alert: EvenkeelReplicaDetached
        expr: "max by (cluster, table) (evenkeel_global_table_detached) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Table {{ $labels.table }} has left its global table"
          description: "Move its clients away, delete the table here, and create the replica again. Or keep it as an ordinary table with `evenkeel region detach`."
          manual: "docs/regions.md#rejoin-a-region"
      - alert: EvenkeelRegionInterrupted
        expr: "max by (cluster, table, region) (evenkeel_region_interrupted) > 0"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Replication of table {{ $labels.table }} with region {{ $labels.region }} is interrupted"
          description: "Local requests continue, and TTL pauses. `evenkeel region status` shows the cause. Remove the region only if it is lost for good."
          manual: "docs/regions.md#when-a-region-is-away"
      - alert: EvenkeelRegionBehind
        expr: "max by (cluster, table, region) (evenkeel_region_lag_seconds) > 60"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Region {{ $labels.region }} is {{ $value }} seconds behind on table {{ $labels.table }}"
          description: "Reads there are stale, and losing this region would lose those writes. Check the link and the load of that region."
          manual: "docs/regions.md#monitor"
      - alert: EvenkeelRegionStale
        expr: "max by (cluster, table, region) (evenkeel_region_inbound_lag_seconds) > 60"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} is {{ $value }} seconds behind region {{ $labels.region }}"
          description: "Reads here are stale or miss items. Do not fail back to this region yet."
          manual: "docs/regions.md#monitor"
      - alert: EvenkeelRegionClockOffset
        expr: "max by (cluster, region) (evenkeel_region_clock_offset_seconds) > 10"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The clock of region {{ $labels.region }} differs by {{ $value }} seconds"
          description: "The faster region wins conflicts, and TTL waits for the slower one. Check NTP in both."
          manual: "docs/regions.md#clocks"
      - alert: EvenkeelTombstonesAccumulate
        expr: "max by (cluster, table) (evenkeel_global_table_tombstones) > 10000000"
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} keeps {{ $value }} tombstones"
          description: "They use disk space until every region has them. `evenkeel region status` shows which region is away or resyncing."
          manual: "docs/regions.md#when-a-region-is-away"
      - alert: EvenkeelNodeIsSlow
        expr: "max by (cluster, instance, node) (evenkeel_slow) > 0"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A drive or the network of node {{ $labels.node }} is much slower than those of its peers"
          description: "Other nodes lead its partitions. `evenkeel status` shows the measurement; repair or replace the node."
          manual: "docs/health.md#a-slow-node"
      - alert: EvenkeelPathIsBroken
        expr: "max by (cluster, instance, node) (evenkeel_path_broken) > 0"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A router, client or node cannot reach node {{ $labels.node }}"
          description: "Its requests pass through another node. `evenkeel status` shows its address; check firewalls and routes."
          manual: "docs/health.md#a-broken-path"
      - alert: EvenkeelVectorMemoryIsFull
        expr: "max by (cluster, instance, node) (evenkeel_vector_replicas_over_budget) > 0"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Vector codes do not fit into memory on node {{ $labels.node }}"
          description: "Searches read rows instead and are much slower. Raise `node.memory_bytes` or add nodes."
          manual: "docs/vectors.md#memory"
      - alert: EvenkeelBackgroundJobFails
        expr: "max by (cluster, instance, node, kind) (evenkeel_background_jobs_failing) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Background jobs of kind {{ $labels.kind }} keep failing on node {{ $labels.node }}"
          description: "The node keeps retrying. `evenkeel status` and the log of the node show the partition and the latest error."
          manual: "docs/health.md#background-jobs"
      - alert: EvenkeelCertificateEnds
        expr: "evenkeel_certificate_urgency > 1"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon"
          description: "Run `evenkeel certs renew` and replace the files; no restart is needed."
          manual: "docs/security.md#renew-certificates"
      - alert: EvenkeelCopiesMissing
        expr: "max by (cluster) (evenkeel_cluster_replicas_missing) > 0"
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} replicas have been missing for 30 minutes"
          description: "The cluster rebuilds them automatically if it can. `evenkeel status` says what it waits for, such as another node in a zone, or a replica that is catching up. Do not restart other nodes meanwhile."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelDiskFillsUp
        expr: "sum by (cluster, instance, node) (evenkeel_disk_available_bytes) / sum by (cluster, instance, node) (evenkeel_disk_available_bytes + evenkeel_disk_used_bytes) < 0.15"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} has {{ $value | humanizePercentage }} of its space left"
          description: "Add nodes or larger disks before it is full. A node with a full disk rejects writes."
          manual: "docs/operations.md#add-a-machine"
      - alert: EvenkeelConnectionLimit
        expr: "max by (cluster, instance) (evenkeel_quic_client_connections) / max by (cluster, instance) (evenkeel_quic_client_connections_max) > 0.8"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A shard of {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its client connection limit"
          description: "At the limit, new routers and native clients are refused; nodes and commands still connect. Share clients within each application, or raise node.client_connections_max."
          manual: "docs/sizing.md#connections"
      - alert: EvenkeelWritesRefused
        expr: "sum by (cluster, instance, node) (rate(evenkeel_refused_memtable_full_total[5m]) + rate(evenkeel_refused_log_full_total[5m]) + rate(evenkeel_refused_above_share_total[5m]) + rate(evenkeel_refused_busy_total[5m])) > 0"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} is overloaded and rejects writes"
          description: "Clients get retryable errors. If this persists, add nodes or use faster disks."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelTableThrottled
        expr: "sum by (cluster, table) (rate(evenkeel_router_throttled_requests_total[2m])) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} is throttled"
          description: "Requests exceed its throughput. Raise it with UpdateTable, or spread the load: `evenkeel table hot` lists the hottest keys."
          manual: "docs/observing.md#throughput-of-tables"
      - alert: EvenkeelRequestsDenied
        expr: "sum by (cluster) (rate(evenkeel_router_requests_denied_total[2m])) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Routers deny {{ $value }} requests per second"
          description: "A key or a policy is wrong, or has expired. `evenkeel audit show` names the callers."
          manual: "docs/health.md#findings"
      - alert: EvenkeelStreamConsumerBehind
        expr: "max by (cluster, table) (evenkeel_router_stream_lag_seconds) > 3600"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A reader of the stream of table {{ $labels.table }} is {{ $value }} seconds behind"
          description: "Records expire after 24 hours. Repair the consumer, or speed it up."
          manual: "docs/health.md#findings"
      - alert: EvenkeelForwarderBehind
        expr: "max by (cluster, instance, table) (evenkeel_forwarder_lag_seconds) > 3600"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "The forwarder {{ $labels.instance }} is {{ $value }} seconds behind on table {{ $labels.table }}"
          description: "Records expire after 24 hours. Its log has the errors of its handler."
          manual: "docs/streams.md#forward-changes"
      - alert: EvenkeelForwarderFails
        expr: "sum by (cluster, instance, table) (rate(evenkeel_forwarder_failures_total[5m])) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The forwarder {{ $labels.instance }} keeps failing to deliver the changes of table {{ $labels.table }}"
          description: "A failing record blocks its shard. The forwarder's log has the errors of its handler."
          manual: "docs/streams.md#forward-changes"
      - alert: EvenkeelDiskFullWithinADay
        expr: "sum by (cluster, instance, node) (predict_linear(evenkeel_disk_available_bytes[1h], 86400)) < 0"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "At the rate of the last hour, node {{ $labels.node }} will be full within a day"
          description: "`evenkeel_table_stored_bytes` shows which table grows. Give it a quota, or add nodes or larger disks."
          manual: "docs/sizing.md#storage-quotas"
      - alert: EvenkeelNodesDown
        expr: "max by (cluster) (evenkeel_cluster_nodes{life=\"down\"}) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} nodes send no heartbeats"
          description: "They may still respond on their admin port. `evenkeel status` names them."
          manual: "docs/operations.md#what-to-watch"
      - alert: EvenkeelIndexBehind
        expr: "max by (cluster, instance, node) (evenkeel_index_lag_seconds) > 60"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "An index is {{ $value }} seconds behind node {{ $labels.node }}"
          description: "Queries on the index return stale items, and writes to its table are throttled at five minutes of lag. Check for hot index keys with `evenkeel table hot TABLE:INDEX`."
          manual: "docs/metrics.md#indexes-expiry-and-transactions"
      - alert: EvenkeelSlow
        expr: "histogram_quantile(0.99, sum by (le, cluster) (rate(evenkeel_router_request_duration_seconds_bucket[5m]))) > 0.1"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "p99 request latency is above 0.1 s"
          description: "`evenkeel trace` shows where a request spends its time; the dashboard shows whether disks or CPUs are busy."
          manual: "docs/observing.md#when-requests-are-slow"
      - alert: EvenkeelRouterFails
        expr: "sum by (cluster, router) (rate(evenkeel_canary_attempts_total{outcome=\"failed\"}[5m])) / sum by (cluster, router) (rate(evenkeel_canary_attempts_total[5m])) > 0.5"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests that canaries send to the router {{ $labels.router }} fail"
          description: "Applications retry at other routers. Check this router's log and restart it."
          manual: "docs/observing.md#canaries"
      - alert: EvenkeelCanarySilent
        expr: "max by (cluster) (evenkeel_canary_unreachable) > 0"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} canaries have stopped sending heartbeats"
          description: "Availability is not measured from their machines. Restart `evenkeel-canary` there. A removed machine's canary is dropped after a day."
          manual: "docs/observing.md#canaries"
      - alert: EvenkeelArchiveBehind
        expr: "max by (cluster) (evenkeel_cluster_restorable_overdue_seconds) > 600"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A table's newest restorable time is {{ $value }} seconds older than the upload interval"
          description: "`evenkeel status` names the table and shows the object store's error. A node retains unarchived WAL up to a quarter of its WAL space; beyond that, point-in-time recovery has gaps."
          manual: "docs/metrics.md#archive"
      - alert: EvenkeelIssuerUnreachable
        expr: "max by (cluster, instance, issuer) (evenkeel_router_issuer_up) == 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the signing keys of {{ $labels.issuer }}"
          description: "Cached keys work until `keys_max_age_seconds`, a day by default. The router's log has the error."
          manual: "docs/users.md#roles"
      - alert: EvenkeelSessionsRejected
        expr: "sum by (cluster, instance) (rate(evenkeel_router_sts_requests_total{outcome=\"issued\"}[5m])) / sum by (cluster, instance) (rate(evenkeel_router_sts_requests_total[5m])) < 0.5"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} grants only {{ $value | humanizePercentage }} of the requests to assume a role"
          description: "`evenkeel audit show --action AssumeRoleWithWebIdentity` lists the callers and errors."
          manual: "docs/users.md#roles"
      - alert: EvenkeelAuditEventsDropped
        expr: "sum by (cluster) (increase(evenkeel_audit_events_dropped_total[10m])) > 0"
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "The audit log is dropping events"
          description: "`evenkeel audit show --action AuditEventsDropped` names the senders that exceed their share."
          manual: "docs/security.md#audit-limits"
      - alert: EvenkeelArchiveGap
        expr: "sum by (cluster, instance, node) (increase(evenkeel_archive_gaps_total[60m])) > 0"
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Partitions led by node {{ $labels.node }} have gaps in point-in-time recovery"
          description: "The WAL was truncated before it was archived, or archive objects were lost. The node's log lists the partitions and times. Later times can be restored."
          manual: "docs/metrics.md#archive"
      - alert: EvenkeelArchiveDiffers
        expr: "sum by (cluster, instance, node) (increase(evenkeel_archive_differences_total[60m])) > 0"
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "The archive differs from all replicas of a partition that node {{ $labels.node }} leads"
          description: "It is unknown which is correct, so nothing was repaired, and the archived version is kept for a week. The log of the node names the partition; `evenkeel partition scrub --reference` shows the keys."
          manual: "docs/metrics.md#archive"
      - alert: EvenkeelDamage
        expr: "max by (cluster, instance, node) (evenkeel_bad_pages + evenkeel_bad_frames + evenkeel_damaged_partitions) > 0"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} has corrupt data on disk"
          description: "Corrupt replicas are rebuilt from healthy ones. If this recurs, replace the disk; the node's log lists the files."
          manual: "docs/drives.md"
      - alert: EvenkeelCheckpointsFail
        expr: "increase(evenkeel_checkpoints_failed_total[30m]) > 0"
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Checkpoints fail on node {{ $labels.node }}"
          description: "New writes accumulate in the memtables and the WAL until these are full. Check the disk and the node's log."
          manual: "docs/drives.md"
