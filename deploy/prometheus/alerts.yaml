# Alerts for a cluster of Atoll peers, scraped as prometheus.yaml or the Helm chart does it: with one job for each cluster.
# Each names the section of the documentation that says what to do. Each peer reports its own view of the cluster. The
# alerts use the worst view, so that they also fire if a single peer is cut off.
groups:
  - name: atoll-availability
    rules:
      - alert: AtollUnavailable
        expr: max by (job) (atoll_ring_partitions{state="unavailable"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have lost their majority, or too many fragments"
          description: Requests for their keys fail with 503. Bring the missing peers back; then no acknowledged write is lost.
          runbook: docs/troubleshoot.md#a-lost-majority
      - alert: AtollNoFailureTolerated
        # While fragments move, the margin is 0 because it is not known. That alone is no alarm.
        expr: |
          min by (job) (atoll_ring_tolerated_failures) < 1 and on (job) max by (job) (atoll_ring_partitions{state="unavailable"}) == 0
            unless on (job) (atoll_cluster_conditions{code="fragments_moving"}
              unless on (job) atoll_cluster_conditions{code="no_failures_tolerated"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One more failure would make part of the cluster unavailable
          description: For ten minutes some partition has had no copy or fragment to spare. `atoll status` says why.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollLinkBroken
        expr: max by (job, code) (atoll_cluster_conditions{code=~"link_down|link_lossy"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A link between peers is cut, or loses packets
          description: Requests are slow, and fewer machines may fail. `atoll status` names the link.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollNoMachineMayFail
        expr: max by (job) (atoll_cluster_conditions{code="no_machine_may_fail"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The failure of one machine would make part of the cluster unavailable
          description: Copies or fragments share a machine, or some are missing. `atoll status` says which, and what to do.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollDiskOutOfUse
        expr: max by (job, code) (atoll_cluster_conditions{code=~"disk_failed|disk_not_mounted|disk_waiting"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} disks are out of use ({{ $labels.code }})"
          description: It stays so after their copies were made anew. `atoll status` names machine, path and remedy.
          runbook: docs/troubleshoot.md#a-dead-peer
      - alert: AtollDegraded
        # Recoding may take days; AtollCodingStalled watches it.
        expr: |
          max by (job) (atoll_cluster_verdict{verdict="degraded"}) > 0
            unless on (job) (atoll_cluster_conditions{code="fragments_moving"}
              unless on (job) atoll_cluster_conditions{kind="reason",code!~"fragments_moving|chunks_moving"})
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The cluster has been degraded for half an hour
          description: Its repair is blocked, or has much to copy. `atoll status` names the reasons.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollPeerDown
        # The jobs of the example and of the chart count even if no scrape has ever succeeded.
        expr: up{job=~"atoll|.*atoll.*-peers"} == 0 or (up == 0 and on (job) max_over_time(atoll_build_info[7d]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: The peer is down, is cut off from Prometheus, or refuses the key that Prometheus sends.
          runbook: docs/troubleshoot.md#a-dead-peer
      - alert: AtollPeerDead
        expr: max by (job) (atoll_gossip_members{state="dead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} peers are considered dead by the others"
          description: They are removed from the ring after --evict-after, unless `atoll status` says why not.
          runbook: docs/troubleshoot.md#a-dead-peer
      - alert: AtollPeersDisagree
        expr: max by (job) (atoll_gossip_members{state="alive"}) != min by (job) (atoll_gossip_members{state="alive"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The peers disagree on which peers are alive
          description: Some peers cannot reach others, perhaps in one direction only. See page 4 of `atoll top`.
          runbook: docs/troubleshoot.md#a-dead-peer
      - alert: AtollEpochsDiffer
        expr: max by (job) (atoll_ring_epoch_number) != min by (job) (atoll_ring_epoch_number)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The peers are in different epochs
          description: After ten minutes a peer still lacks the last change of the ring. Check its network and its log.
          runbook: docs/operate.md#changing-the-ring
      - alert: AtollPeerNotReady
        expr: atoll_peer_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} is not ready"
          description: GET /ready of that peer says why.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollRestarts
        expr: changes(process_start_time_seconds[1h]) > 3 and on (job, instance) max_over_time(atoll_build_info[1h])
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} started {{ $value }} times in an hour"
          description: Its log says why it ended.
          runbook: docs/monitoring.md#logs

  - name: atoll-clients
    rules:
      - alert: AtollErrors
        expr: |
          sum by (job) (rate(atoll_http_requests_total{code=~"5..",operation!="health"}[5m]))
            / sum by (job) (rate(atoll_http_requests_total{operation!="health"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests fail"
          description: These are answers with status 500 or above. Search the peers' logs for their request ids.
          runbook: docs/troubleshoot.md#where-to-look
      - alert: AtollSlowRequests
        expr: |
          histogram_quantile(0.99, sum by (job, operation, le)
            (rate(atoll_http_request_duration_seconds_bucket{operation=~"(head|delete)_object|list_objects"}[5m]))) > 2.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of {{ $labels.operation }} is {{ $value | humanizeDuration }}"
          description: Look for a slow disk, a blocked peer or a burst. Puts and gets do not count, as clients can slow them.
          runbook: docs/troubleshoot.md#slow-disks-read-only-disks-blocked-peers
      - alert: AtollBuffersExhausted
        expr: increase(atoll_buffers_timeouts_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Requests on {{ or $labels.peer_name $labels.instance }} timed out waiting for a buffer ({{ $labels.pool }})"
          description: They were answered with SlowDown. Spread clients over more peers, or add peers.
          runbook: docs/settings.md#fixed-limits-of-a-peer

  - name: atoll-disks
    rules:
      - alert: AtollDiskFull
        expr: atoll_peer_flag{flag="full"} > 0 unless ignoring (flag, path) atoll_database_disk_used_ratio >= 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} takes no new chunks: its disk is full"
          description: Its free space is below the floor, or it has reached --capacity. It still serves reads and deletions.
          runbook: docs/troubleshoot.md#full-disks
      - alert: AtollDiskFillsUp
        expr: predict_linear(atoll_disk_free_bytes[6h], 3 * 86400) < atoll_disk_floor_bytes
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ or $labels.peer_name $labels.instance }} will be full within three days"
          description: The estimate uses the rate of the last six hours. Add peers, or free space.
          runbook: docs/troubleshoot.md#full-disks
      - alert: AtollDatabaseDiskFull
        expr: max without (peer_name) (atoll_database_disk_used_ratio) >= 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }}, which holds databases, is full"
          description: Their peers take no new data. Free space there, or move the databases to a larger disk with --rows.
          runbook: docs/troubleshoot.md#full-disks
      - alert: AtollDatabaseDiskFillsUp
        expr: |
          max without (peer_name) (atoll_database_disk_used_ratio) > 0.85
          or max without (peer_name) (predict_linear(atoll_database_disk_used_ratio[6h], 3 * 86400)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }}, which holds databases, is filling up"
          description: It is over 85 % full, or will be full within three days. Free space there, or give a larger --rows.
          runbook: docs/troubleshoot.md#full-disks
      - alert: AtollCapacityUsed
        expr: atoll_disk_used_bytes / atoll_disk_capacity_bytes > 0.85
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} uses {{ $value | humanizePercentage }} of its capacity"
          description: Add peers, or give this one a larger --capacity if its disk has room.
          runbook: docs/troubleshoot.md#full-disks
      - alert: AtollDiskReadOnly
        expr: atoll_peer_flag{flag="read-only"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ or $labels.peer_name $labels.instance }} takes no writes"
          description: The kernel refuses writes. The peer serves reads, and recovers by itself once it can write.
          runbook: docs/troubleshoot.md#slow-disks-read-only-disks-blocked-peers
      - alert: AtollDiskSlow
        expr: atoll_peer_flag{flag="slow"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ or $labels.peer_name $labels.instance }} is slow"
          description: Syncs, commits or writes take half a second or more. The other peers ask this one last.
          runbook: docs/troubleshoot.md#slow-disks-read-only-disks-blocked-peers
      - alert: AtollEventLoopBlocked
        expr: increase(atoll_event_loop_standstills_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} stalled ({{ $labels.cause }})"
          description: It did not answer for a second or more. Its log says where it hung. "stopped" means the whole process.
          runbook: docs/troubleshoot.md#slow-disks-read-only-disks-blocked-peers
      - alert: AtollFewDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) atoll_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} is near its limit of open files"
          description: Raise the limit, or find the clients that keep so many connections open.
          runbook: docs/settings.md#fixed-limits-of-a-peer

  - name: atoll-healing
    rules:
      - alert: AtollObjectsDamaged
        expr: max by (job) (atoll_damaged_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects cannot be read, because no peer has all of their bytes"
          description: "`atoll repair damaged` lists them, and prints the command that mends them from the backup."
          runbook: docs/troubleshoot.md#a-file-cannot-be-read
      - alert: AtollChunksMissing
        expr: max by (job) (atoll_repair_missing_chunks) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks could not be fetched from any owner"
          description: Peers that are down may have these chunks. If all peers are up, the last copies are damaged.
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollDamage
        expr: atoll_repair_damaged_chunks + atoll_repair_damaged_rows > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} holds damaged data that is not repaired yet"
          description: Scrub or a read found it, and the peer fetches good copies. If damage recurs, replace the disk.
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollHintsDropped
        expr: increase(atoll_hints_total{event="dropped"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} dropped hints for lack of room"
          description: Nothing is lost. Copies may be missing until all peers have compared their data.
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollWorkerFailing
        expr: atoll_worker_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.worker }} fails on {{ or $labels.peer_name $labels.instance }}"
          description: "`atoll repair status` shows its last error. The worker retries within a minute."
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollWorkerPaused
        expr: atoll_worker_paused > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.worker }} has been paused on {{ or $labels.peer_name $labels.instance }} for a day"
          description: An operator paused it. `atoll repair resume` resumes it.
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollBacklogOld
        expr: atoll_worker_oldest_item_age_seconds{worker="hints"} > 3600 and on (job) max by (job) (atoll_gossip_members{state="dead"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.peer_name $labels.instance }} has kept hints for others for an hour"
          description: All peers are alive, but one does not fetch the writes that it missed. See `atoll repair status`.
          runbook: docs/troubleshoot.md#background-repair

  - name: atoll-coding
    rules:
      - alert: AtollCodingStalled
        expr: |
          sum by (job) (atoll_coder_waiting_bytes) > 0
            and on (job) sum by (job) (increase(atoll_worker_items_total{worker="coder"}[30m])) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B have waited for two hours to be coded or moved"
          description: A holder is down or full, a seat is vacant, or the coder is paused. `atoll status` says which.
          runbook: docs/troubleshoot.md#background-repair
      - alert: AtollStoredAsCopies
        expr: |
          sum by (job) (rate(atoll_chunk_events_total{event="puts_as_copies"}[10m]))
            / sum by (job) (rate(atoll_chunk_events_total{event=~"coded_puts|puts_as_copies"}[10m])) > 0.1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of new large chunks are stored as copies, not as fragments"
          description: They take more space until they are coded. Look for a disk that is down, full or slow.
          runbook: docs/troubleshoot.md#where-to-look
      - alert: AtollCannotRestart
        expr: max by (job) (atoll_cluster_conditions{code="cannot_restart"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A peer runs, but could not start again
          description: Its Python or its files are gone. Install Atoll anew there; `atoll status` says how.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollCodecSlow
        expr: max by (job) (atoll_cluster_conditions{code="codec_slow"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A peer computes fragments in plain Python
          description: Puts and repairs through it are slow. Its log says why it cannot use ISA-L.
          runbook: docs/troubleshoot.md#health-codes

  - name: atoll-backups
    rules:
      - alert: AtollBackupFailing
        expr: max by (job, backup) (atoll_backup_state{state="failing"}) > 0 unless on (job, backup) atoll_backup_away > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backup {{ $labels.backup }} cannot copy"
          description: "`atoll backup status` says why, and what to do. It catches up by itself afterwards."
          runbook: docs/backup.md#watch
      - alert: AtollBackupLate
        expr: max by (job, backup) (atoll_backup_state{state="late"}) > 0
        for: 45m
        labels: {severity: warning}
        annotations:
          summary: "The backup {{ $labels.backup }} does not keep up"
          description: "`atoll backup status` says what it waits for."
          runbook: docs/backup.md#watch
      - alert: AtollBackupStale
        expr: max by (job, backup) (atoll_backup_behind_seconds) > 86400 unless on (job, backup) atoll_backup_away > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.backup }} is {{ $value | humanizeDuration }} behind"
          description: "What has changed since then exists only in this cluster."
          runbook: docs/backup.md#watch
      - alert: AtollBackupHeld
        expr: max by (job) (atoll_cluster_conditions{code="backup_held"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A backup waits for an operator, because the cluster may have lost data"
          description: "Restore what the cluster has lost, then run `atoll backup add NAME --confirm`."
          runbook: docs/backup.md#watch
      - alert: AtollRestoreStopped
        expr: max by (job) (atoll_cluster_conditions{code="restore_stopped"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A restore has stopped, and its unfinished buckets are closed"
          description: "Run the same `atoll backup restore` again."
          runbook: docs/backup.md#recover-from-the-loss-of-everything
      - alert: AtollBackupDamaged
        expr: max by (job) (atoll_cluster_conditions{code="backup_damaged"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "A check has found files of a backup lost or changed"
          description: "`atoll backup status` names them. Find out what happened at the target, then check again with --all."
          runbook: docs/backup.md#watch
      - alert: AtollBackupRemoved
        expr: |
          max by (job, backup) (max_over_time(atoll_backup_behind_seconds[1d]))
            unless on (job, backup) atoll_backup_behind_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backup {{ $labels.backup }} is gone"
          description: "If nobody meant to remove it, see in `atoll audit` who did."
          runbook: docs/backup.md#watch

  - name: atoll-surroundings
    rules:
      - alert: AtollClockSkew
        expr: max by (job) (atoll_cluster_conditions{code="clock_skew"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A peer's clock is more than five seconds off
          description: Objects stored through this peer get wrong times. Check its time synchronisation.
          runbook: docs/troubleshoot.md#health-codes
      - alert: AtollCertificate
        expr: >-
          atoll_tls_certificate_unusable > 0 or (
          atoll_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          and atoll_tls_certificate_expiry_timestamp_seconds - time() < atoll_tls_certificate_lifetime_seconds / 4)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ or $labels.peer_name $labels.instance }} expires soon, or a new one cannot be used"
          description: Clients will refuse this peer. `atoll status` says what is wrong. With `--tls auto` renewal is automatic.
          runbook: docs/security.md#certificates-of-another-authority
      - alert: AtollWrongKey
        expr: increase(atoll_rpc_refused_total{reason="wrong_key"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A caller without the cluster key connected to the peer port of {{ or $labels.peer_name $labels.instance }}"
          description: It may be a peer of another cluster, or one with a wrong cluster.key. The log names its address.
          runbook: docs/security.md#keys
