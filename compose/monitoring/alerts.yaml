# When a person must look, for Prometheus. The thresholds are examples: put in what you can bear.
# alerts_test.yaml shows when they fire:
#
#   promtool test rules compose/monitoring/alerts_test.yaml
groups:
  - name: walbraid
    rules:
      - alert: WalbraidProcessAway
        expr: up{job="walbraid"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} is down or unreachable, and may have no standby. Check the end of
            its log and restart it.

      # A side that is away tells nothing: the other one names the stream.
      - alert: WalbraidNotPublishing
        expr: >-
          count by (stream) (walbraid_producer_state or walbraid_consumer_running)
          unless max by (stream) (walbraid_producer_state{state=~"Streaming|Stalled"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            No producer is replicating stream {{ $labels.stream }}, so WAL accumulates on the
            publisher. Run `walbraid status` for the cause and remedy.
      - alert: WalbraidNotApplying
        expr: >-
          count by (stream) (walbraid_producer_state or walbraid_consumer_running)
          unless max by (stream) (walbraid_consumer_running) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            No consumer is applying stream {{ $labels.stream }}, so the subscriber is falling
            behind. Run `walbraid status` for the cause and remedy.
      # The producer lists the lanes, including those whose member has died.
      - alert: WalbraidLaneNotApplying
        expr: >-
          (count by (stream, lane)
          (walbraid_producer_lane_transactions_total or walbraid_consumer_running)
          unless max by (stream, lane) (walbraid_consumer_running) == 1)
          and on (stream) walbraid_consumer_running == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Lane {{ $labels.lane }} of stream {{ $labels.stream }} is stopped or has no consumer.
            Run `walbraid status` for the cause and remedy.
      - alert: WalbraidLaneWaiting
        expr: >-
          max by (stream, lane) (walbraid_consumer_cross_lane_blocked_milliseconds
          and walbraid_consumer_running == 1) / 1000 > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Lane {{ $labels.lane }} of stream {{ $labels.stream }} has waited
            {{ $value | humanizeDuration }} for another lane. `walbraid status` names that lane.

      - alert: WalbraidKafkaStalled
        expr: max by (stream) (walbraid_producer_state{state="Stalled"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Kafka is not acknowledging records of stream {{ $labels.stream }}, so WAL accumulates on
            the publisher. Check the brokers, the topic's in-sync replicas and the producer's log.
      - alert: WalbraidKafkaSlow
        expr: max by (stream) (walbraid_producer_lag_bytes) > 32 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Kafka cannot keep up with stream {{ $labels.stream }}: {{ $value | humanize1024 }}B of
            WAL is unacknowledged. Check the brokers' load and the network.
      # From postgres_exporter. It grows whoever reads the slot, and while nobody does.
      - alert: PublisherKeepsWal
        expr: pg_replication_slots_pg_wal_lsn_diff > 10 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Slot {{ $labels.slot_name }} retains {{ $value | humanize1024 }}B of WAL on the
            publisher. Start or fix the slot's reader, end the oldest open transaction, or add disk
            space.

      - alert: WalbraidFailoverAtRisk
        expr: max by (stream) (walbraid_producer_failover_at_risk) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} would not survive a failover of its publisher.
            `walbraid check` names the cause.

      # These judge each stage by how long committed work has waited for it, as `status` does.
      - alert: WalbraidProducerBehind
        expr: max by (stream) (walbraid_producer_lag_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            The publisher's commits have waited {{ $value | humanizeDuration }} for the producer of
            stream {{ $labels.stream }}. `walbraid status` names the cause, such as a standby in
            synchronized_standby_slots that is down.
      # Unlike WalbraidBehind, this also counts what the consumer has not read, and needs no clocks.
      - alert: WalbraidConsumerBehind
        expr: >-
          count by (stream) (
          (walbraid_consumer_applied_lsn and walbraid_consumer_running == 1
          unless ignoring (lane) walbraid_consumer_delay_milliseconds > 0)
          < on (stream) group_left () max by (stream) (walbraid_producer_published_lsn offset 1m))
          unless on (stream) walbraid_consumer_blocked_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Transactions of stream {{ $labels.stream }} have waited in the topic for over a minute
            without being applied. Run `walbraid status` for the cause and remedy.
      # The exported position stands still while a table's changes wait for its copy.
      - alert: WalbraidExportBehind
        expr: >-
          count by (stream) (
          (walbraid_export_exported_lsn and walbraid_export_active == 1
          unless walbraid_export_tables_pending > 0)
          < on (stream) group_left () max by (stream) (walbraid_producer_published_lsn offset 1m)
          or (walbraid_export_lag_seconds > 60 and walbraid_export_tables_pending > 0
          and walbraid_export_active == 1))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Transactions of stream {{ $labels.stream }} have waited in the topic for over a minute
            without being exported. Run `walbraid status` for the cause and remedy.
      # From `walbraid status --listen`, which sees all stages from outside their processes.
      - alert: WalbraidNotHealthy
        expr: min by (stream) (walbraid_stream_healthy) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} is not known to be healthy. The status page and
            `walbraid status` list its problems.
      # The range bridges reports in which a reader's position is unknown.
      - alert: WalbraidRetentionAtRisk
        expr: >-
          max by (stream, reader) (last_over_time(walbraid_stream_retention_used_ratio[10m])) >= 0.6
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            In stream {{ $labels.stream }}, {{ $labels.reader }} uses
            {{ $value | humanizePercentage }} of the topic's retention. Let it catch up, or raise
            the retention before Kafka deletes its backlog.
      - alert: WalbraidSwitchInterrupted
        expr: max by (stream) (walbraid_stream_switch_interrupted) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            A switch of stream {{ $labels.stream }} was interrupted, so its clients may be paused.
            Run `walbraid status` for the command that finishes it.

      # It replaces the alerts on the lag and the retries that it causes.
      - alert: WalbraidBlocked
        expr: max by (stream) (walbraid_consumer_blocked_seconds) > 30
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            A session on the subscriber has blocked stream {{ $labels.stream }} for
            {{ $value | humanizeDuration }}. `walbraid status` names it, and says how to end it.
      - alert: WalbraidBehind
        expr: >-
          max by (stream) (walbraid_consumer_lag_milliseconds) / 1000 > 60
          unless on (stream) walbraid_consumer_blocked_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The subscriber of stream {{ $labels.stream }} is {{ $value | humanizeDuration }} behind.
            Run `walbraid status` for its progress and `walbraid explain` to see why transactions
            wait.
      - alert: WalbraidBehindBytes
        expr: >-
          max by (stream) (walbraid_producer_published_lsn)
          - min by (stream) (max by (stream, lane) (
              walbraid_consumer_applied_lsn
              unless ignoring (lane) walbraid_consumer_delay_milliseconds > 0))
          > 1024 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} has a backlog of {{ $value | humanize1024 }}B of WAL in the
            topic. Run `walbraid status` for its progress and `walbraid explain` to see why
            transactions wait.
      - alert: WalbraidSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (stream, le) (rate(walbraid_consumer_latency_seconds_bucket[5m]))) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The 99th percentile of commit-to-commit latency of stream {{ $labels.stream }} is
            {{ $value | humanizeDuration }}. The dashboard shows the latency by stage.

      - alert: WalbraidProducerRetries
        expr: sum by (stream, cause) (increase(walbraid_producer_retries_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            The producer of stream {{ $labels.stream }} has been retrying for 15 minutes
            ({{ $labels.cause }}). Its log has the error. It resumes when the cause is fixed.
      # The causes left out are those of workers that make way for each other.
      - alert: WalbraidConsumerRetries
        expr: >-
          sum by (stream, cause) (increase(walbraid_consumer_retries_total{
          cause!~"batch|blocked_head|made_way|not_found|not_head|shape"}[5m])) > 0
          unless on (stream) walbraid_consumer_blocked_seconds > 30
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            The consumer of stream {{ $labels.stream }} has been retrying for 15 minutes
            ({{ $labels.cause }}). `walbraid status` shows the error. It resumes when the cause is
            fixed.

      - alert: WalbraidLargeTransactionStands
        expr: >-
          walbraid_consumer_large_transaction_changes > 0
          and changes(walbraid_consumer_large_transaction_changes[5m]) == 0
          unless on (stream) walbraid_consumer_blocked_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            A large transaction of stream {{ $labels.stream }} is stalled after {{ $value }}
            changes, waiting for records or for a lock on the subscriber. Check `walbraid status`,
            then `pg_locks`.
      - alert: WalbraidPreparedForLong
        expr: max by (stream) (walbraid_consumer_prepared_oldest_seconds) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            A transaction of stream {{ $labels.stream }} was prepared
            {{ $value | humanizeDuration }} ago. It holds locks and blocks vacuum on the publisher.
            Find its gid with `walbraid status`, and commit or roll it back on the publisher.

      # A missing row marks its table, unless it was to be deleted.
      - alert: WalbraidTableOutOfSync
        expr: >-
          max by (stream) (walbraid_consumer_tables_out_of_sync) > 0
          or max by (stream) (walbraid_scrub_tables_different) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} has {{ $value }} table(s) out of sync. `walbraid status`
            lists them with the command that repairs them.
      - alert: WalbraidScrubStalled
        expr: max by (stream) (walbraid_scrub_stalled_seconds) > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} has not compared the rows of
            {{ with printf "walbraid_scrub_waiting_table{stream=%q}" $labels.stream | query
            }}table {{ . | first | label "table" }}{{ else }}its tables{{ end }} for
            {{ $value | humanizeDuration }}. `walbraid status` shows the cause.
      - alert: WalbraidSchemaDrift
        expr: max by (stream) (walbraid_consumer_schema_drift) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The schemas of stream {{ $labels.stream }} have drifted in {{ $value }} object(s).
            `walbraid status` lists them. Run `walbraid schema apply` to repair them.
      - alert: WalbraidCopyFailing
        expr: max by (stream, table) (walbraid_consumer_copy_failures) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The copy of table {{ $labels.table }} in stream {{ $labels.stream }} has failed
            {{ $value }} times. `walbraid status` shows the error.

      # WalbraidTableOutOfSync covers the types that are left out.
      - alert: WalbraidConflicts
        expr: >-
          sum by (stream, type)
          (increase(walbraid_consumer_conflicts_total{type!~".*_missing"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Stream {{ $labels.stream }} had conflicts of type {{ $labels.type }}. Run
            `walbraid conflicts` to see the rows and their resolutions.
      - alert: WalbraidTombstonesGrowing
        expr: >-
          max by (stream)
          (walbraid_consumer_tombstones > 100000 and delta(walbraid_consumer_tombstones[1h]) > 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The subscriber of stream {{ $labels.stream }} keeps {{ $value | humanize }} tombstones,
            and their number grows. Check that every stream into this database is running.
      - alert: WalbraidNotExporting
        expr: max by (stream) (walbraid_export_active) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            No exporter is working on stream {{ $labels.stream }}. Run `walbraid status` for the
            cause and remedy.
      # Under `walbraid run`, the process stays up and replicates after the export's error.
      - alert: WalbraidExportStopped
        expr: >-
          max by (stream) (walbraid_export_stopped) == 1
          unless max by (stream) (walbraid_export_active) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The export of stream {{ $labels.stream }} has stopped at an error. Run `walbraid status`
            for the cause, and fix it before the topic's retention removes the backlog.
      - alert: WalbraidExportStalled
        expr: >-
          max by (stream) (walbraid_export_quiet_seconds) > 60
          and (max by (stream) (walbraid_export_tables_pending and walbraid_export_active == 1) > 0
          or max by (stream) (walbraid_producer_published_lsn)
          > max by (stream) (walbraid_export_exported_lsn))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            The export of stream {{ $labels.stream }} has work, and has made no progress for
            {{ $value | humanizeDuration }}. Run `walbraid status` for the cause and remedy.
      - alert: WalbraidExportMarked
        expr: max by (stream) (walbraid_export_tables_marked and walbraid_export_active == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            The exported events of {{ $value }} tables of stream {{ $labels.stream }} may be
            incomplete. `walbraid status` lists them.
