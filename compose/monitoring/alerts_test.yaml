# When the alerts fire that are more than a threshold:  promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a side that is away is named by the other
    interval: 1m
    input_series:
      - series: walbraid_producer_state{stream="no-consumer", state="Streaming"}
        values: 1x20
      - series: walbraid_consumer_running{stream="no-producer", instance="a"}
        values: 1x20
      - series: walbraid_producer_state{stream="both-wait", state="Waiting"}
        values: 1x20
      - series: walbraid_consumer_running{stream="both-wait", instance="a"}
        values: 0x20
      - series: walbraid_producer_state{stream="well", state="Streaming"}
        values: 1x20
      - series: walbraid_consumer_running{stream="well", instance="a"}
        values: 0x20
      - series: walbraid_consumer_running{stream="well", instance="b"}
        values: 1x20
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 4m
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WalbraidNotApplying", stream="both-wait"}', value: 1}
          - {labels: '{alertname="WalbraidNotApplying", stream="no-consumer"}', value: 1}
          - {labels: '{alertname="WalbraidNotPublishing", stream="both-wait"}', value: 1}
          - {labels: '{alertname="WalbraidNotPublishing", stream="no-producer"}', value: 1}

  - name: retries that go on, unless workers make way for each other
    interval: 1m
    input_series:
      - series: walbraid_consumer_retries_total{stream="locked", cause="lock_timeout"}
        values: 1+2x40
      - series: walbraid_consumer_retries_total{stream="once", cause="connection"}
        values: 1 4x40
      - series: walbraid_consumer_retries_total{stream="busy", cause="blocked_head"}
        values: 1+100x40
      - series: walbraid_producer_retries_total{stream="locked", cause="Kafka"}
        values: 1+6x40
    promql_expr_test:
      - expr: count by (alertname, stream, cause) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="WalbraidConsumerRetries", stream="locked", cause="lock_timeout"}', value: 1}
          - {labels: '{alertname="WalbraidProducerRetries", stream="locked", cause="Kafka"}', value: 1}

  - name: a large transaction that stands still
    interval: 1m
    input_series:
      - series: walbraid_consumer_large_transaction_changes{stream="stands"}
        values: 0 1000 2000x30
      - series: walbraid_consumer_large_transaction_changes{stream="grows"}
        values: 1000+1000x30
      - series: walbraid_consumer_large_transaction_changes{stream="none"}
        values: 0x30
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WalbraidLargeTransactionStands", stream="stands"}', value: 1}

  - name: one fault raises one alert, which ends with it
    interval: 1m
    input_series:
      - series: walbraid_consumer_missing_rows_total{stream="damaged"}
        values: 0 2x40
      - series: walbraid_consumer_tables_out_of_sync{stream="damaged"}
        values: 0 1x20 0x20
      - series: walbraid_scrub_tables_different{stream="damaged"}
        values: 0 1x20 0x20
      - series: walbraid_consumer_blocked_seconds{stream="blocked"}
        values: 0+60x20 0x20
      - series: walbraid_consumer_lag_milliseconds{stream="blocked"}
        values: 0+60000x20 0x20
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WalbraidBlocked", stream="blocked"}', value: 1}
          - {labels: '{alertname="WalbraidTableOutOfSync", stream="damaged"}', value: 1}
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 24m

  - name: a stalled scrub names the table that has waited longest
    interval: 1m
    input_series:
      - series: walbraid_scrub_stalled_seconds{stream="shop"}
        values: 7200x30
      - series: walbraid_scrub_waiting_table{stream="shop", table="public.log"}
        values: 1x30
    alert_rule_test:
      - alertname: WalbraidScrubStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, stream: shop}
            exp_annotations:
              summary: >-
                Stream shop has not compared the rows of table public.log for 2h 0m 0s.
                `walbraid status` shows the cause.

  - name: the slowest of a hundred
    interval: 1m
    input_series:
      - series: walbraid_consumer_latency_seconds_bucket{stream="slow", le="4.096"}
        values: 0+90x30
      - series: walbraid_consumer_latency_seconds_bucket{stream="slow", le="8.192"}
        values: 0+100x30
      - series: walbraid_consumer_latency_seconds_bucket{stream="slow", le="+Inf"}
        values: 0+100x30
      - series: walbraid_consumer_latency_seconds_bucket{stream="fast", le="4.096"}
        values: 0+100x30
      - series: walbraid_consumer_latency_seconds_bucket{stream="fast", le="+Inf"}
        values: 0+100x30
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WalbraidSlow", stream="slow"}', value: 1}

  - name: tables out of sync
    interval: 1m
    input_series:
      - series: walbraid_consumer_tables_out_of_sync{stream="marked"}
        values: 2x20
      - series: walbraid_consumer_tables_out_of_sync{stream="repaired"}
        values: 1x8 0x12
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="WalbraidTableOutOfSync", stream="marked"}', value: 1}

  - name: lane 0 has moved and waits, lane 1 is stopped and behind, lane 2 has no member
    interval: 1m
    input_series:
      - series: walbraid_producer_state{stream="s", state="Streaming"}
        values: 1x20
      - series: walbraid_producer_published_lsn{stream="s"}
        values: 3000000000x20
      - series: walbraid_producer_lane_transactions_total{stream="s", lane="2", instance="p"}
        values: 5x20
      - series: walbraid_consumer_running{stream="s", lane="0", instance="a"}
        values: 0x20
      - series: walbraid_consumer_running{stream="s", lane="0", instance="b"}
        values: 1x20
      - series: walbraid_consumer_running{stream="s", lane="1", instance="a"}
        values: 0x20
      - series: walbraid_consumer_applied_lsn{stream="s", lane="0", instance="b"}
        values: 3000000000x20
      - series: walbraid_consumer_applied_lsn{stream="s", lane="1", instance="a"}
        values: 1000x20
      - series: walbraid_consumer_cross_lane_blocked_milliseconds{stream="s", lane="0", instance="b"}
        values: 0+60000x20
    promql_expr_test:
      - expr: count by (alertname, lane) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WalbraidBehindBytes"}', value: 1}
          - {labels: '{alertname="WalbraidLaneWaiting", lane="0"}', value: 1}
          - {labels: '{alertname="WalbraidLaneNotApplying", lane="1"}', value: 1}
          - {labels: '{alertname="WalbraidLaneNotApplying", lane="2"}', value: 1}

  - name: the backlog of a delayed subscriber is no problem
    interval: 1m
    input_series:
      - series: walbraid_producer_published_lsn{stream="s"}
        values: 3000000000x20
      - series: walbraid_consumer_applied_lsn{stream="s", lane="0", instance="a"}
        values: 1000x20
      - series: walbraid_consumer_delay_milliseconds{stream="s", instance="a"}
        values: 3600000x20
    promql_expr_test:
      - expr: ALERTS{alertname="WalbraidBehindBytes"}
        eval_time: 20m
        exp_samples: []

  - name: copies, conflicts and tombstones
    interval: 1m
    input_series:
      - series: walbraid_consumer_copy_failures{stream="bad"}
        values: 0+1x90
      - series: walbraid_consumer_copy_failures{stream="good"}
        values: 1x90
      - series: walbraid_consumer_conflicts_total{stream="bad", type="insert_exists"}
        values: 0x80 1x10
      - series: walbraid_consumer_conflicts_total{stream="good", type="insert_exists"}
        values: 7x90
      - series: walbraid_consumer_tombstones{stream="bad"}
        values: 200000+100x90
      - series: walbraid_consumer_tombstones{stream="good"}
        values: 200000-100x90
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="WalbraidCopyFailing", stream="bad"}', value: 1}
          - {labels: '{alertname="WalbraidConflicts", stream="bad"}', value: 1}
          - {labels: '{alertname="WalbraidTombstonesGrowing", stream="bad"}', value: 1}

  - name: the export
    interval: 1m
    input_series:
      - series: walbraid_export_active{stream="bad", instance="a"}
        values: 0x10
      - series: walbraid_export_active{stream="marked", instance="a"}
        values: 0x10
      - series: walbraid_export_active{stream="marked", instance="b"}
        values: 1x10
      - series: walbraid_export_tables_marked{stream="marked", instance="b"}
        values: 2x10
      - series: walbraid_export_stopped{stream="bad", instance="a"}
        values: 1x10
      - series: walbraid_export_stopped{stream="marked", instance="a"}
        values: 1x10
      - series: walbraid_export_quiet_seconds{stream="stalled"}
        values: 0+60x10
      - series: walbraid_export_exported_lsn{stream="stalled"}
        values: 100x10
      - series: walbraid_producer_published_lsn{stream="stalled"}
        values: 200x10
      - series: walbraid_export_quiet_seconds{stream="idle"}
        values: 0+60x10
      - series: walbraid_export_exported_lsn{stream="idle"}
        values: 100x10
      - series: walbraid_producer_published_lsn{stream="idle"}
        values: 100x10
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WalbraidNotExporting", stream="bad"}', value: 1}
          - {labels: '{alertname="WalbraidExportStopped", stream="bad"}', value: 1}
          - {labels: '{alertname="WalbraidExportStalled", stream="stalled"}', value: 1}
          - {labels: '{alertname="WalbraidExportMarked", stream="marked"}', value: 1}

  - name: an interrupted switch
    interval: 1m
    input_series:
      - series: walbraid_stream_switch_interrupted{stream="killed"}
        values: 0 1x9
      - series: walbraid_stream_switch_interrupted{stream="finished"}
        values: 0 1 0x8
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing", alertname=~".*Switch.*"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WalbraidSwitchInterrupted", stream="killed"}', value: 1}

  - name: committed work that waits for a stage
    interval: 1m
    input_series:
      - series: walbraid_producer_lag_seconds{stream="stalled"}
        values: 0+60x10
      - series: walbraid_producer_lag_seconds{stream="burst"}
        values: 0 0 0 0 0 0 0 0 0 90 0
      - series: walbraid_stream_healthy{stream="stalled"}
        values: 1 0x9
      - series: walbraid_stream_healthy{stream="burst"}
        values: 1x8 0 1
      - series: walbraid_producer_published_lsn{stream="slow"}
        values: 1000+100x10
      - series: walbraid_consumer_applied_lsn{stream="slow", lane="0"}
        values: 1000+10x10
      - series: walbraid_consumer_running{stream="slow", lane="0"}
        values: 1x10
      - series: walbraid_export_exported_lsn{stream="slow"}
        values: 1000+10x10
      - series: walbraid_export_active{stream="slow"}
        values: 1x10
      - series: walbraid_producer_published_lsn{stream="busy"}
        values: 1000+100x10
      - series: walbraid_consumer_applied_lsn{stream="busy", lane="0"}
        values: 990+100x10
      - series: walbraid_consumer_running{stream="busy", lane="0"}
        values: 1x10
      - series: walbraid_export_exported_lsn{stream="busy"}
        values: 990+100x10
      - series: walbraid_export_active{stream="busy"}
        values: 1x10
      - series: walbraid_producer_published_lsn{stream="idle"}
        values: 1000x10
      - series: walbraid_consumer_applied_lsn{stream="idle", lane="0"}
        values: 1500x10
      - series: walbraid_consumer_running{stream="idle", lane="0"}
        values: 1x10
      - series: walbraid_export_exported_lsn{stream="idle"}
        values: 1500x10
      - series: walbraid_export_active{stream="idle"}
        values: 1x10
      - series: walbraid_producer_published_lsn{stream="copying"}
        values: 1000+100x10
      - series: walbraid_export_exported_lsn{stream="copying"}
        values: 1000x10
      - series: walbraid_export_active{stream="copying"}
        values: 1x10
      - series: walbraid_export_tables_pending{stream="copying"}
        values: 1x10
      - series: walbraid_export_lag_seconds{stream="copying"}
        values: 1x10
      - series: walbraid_producer_published_lsn{stream="copying-slow"}
        values: 1000+100x10
      - series: walbraid_export_exported_lsn{stream="copying-slow"}
        values: 1000x10
      - series: walbraid_export_active{stream="copying-slow"}
        values: 1x10
      - series: walbraid_export_tables_pending{stream="copying-slow"}
        values: 1x10
      - series: walbraid_export_lag_seconds{stream="copying-slow"}
        values: 90x10
      # Standbys keep their last positions, and a delay is intended.
      - series: walbraid_consumer_applied_lsn{stream="busy", lane="0", instance="standby"}
        values: 5x10
      - series: walbraid_consumer_running{stream="busy", lane="0", instance="standby"}
        values: 0x10
      - series: walbraid_export_exported_lsn{stream="busy", instance="standby"}
        values: 0x10
      - series: walbraid_export_active{stream="busy", instance="standby"}
        values: 0x10
      - series: walbraid_consumer_applied_lsn{stream="busy", lane="0", instance="delayed"}
        values: 5x10
      - series: walbraid_consumer_running{stream="busy", lane="0", instance="delayed"}
        values: 1x10
      - series: walbraid_consumer_delay_milliseconds{stream="busy", instance="delayed"}
        values: 3600000x10
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing", alertname=~".*(Behind|Healthy)"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WalbraidProducerBehind", stream="stalled"}', value: 1}
          - {labels: '{alertname="WalbraidNotHealthy", stream="stalled"}', value: 1}
          - {labels: '{alertname="WalbraidConsumerBehind", stream="slow"}', value: 1}
          - {labels: '{alertname="WalbraidExportBehind", stream="slow"}', value: 1}
          - {labels: '{alertname="WalbraidExportBehind", stream="copying-slow"}', value: 1}

  - name: a protection that stays lost, but not one that a switchover interrupts
    interval: 1m
    input_series:
      - series: walbraid_producer_failover_at_risk{stream="lost"}
        values: 0 1x20
      - series: walbraid_producer_failover_at_risk{stream="switched"}
        values: 0x10 1x2 0x10
    promql_expr_test:
      - expr: count by (alertname, stream) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="WalbraidFailoverAtRisk", stream="lost"}', value: 1}

  - name: retention that approaches a stopped reader, but not an idle or a delayed one
    interval: 1m
    input_series:
      - series: walbraid_stream_retention_used_ratio{stream="shop", reader="stopped"}
        values: 0.58+0.01x10
      - series: walbraid_stream_retention_used_ratio{stream="shop", reader="at times unknown"}
        values: 0.7x6 stale 0.7 0.7 stale
      - series: walbraid_stream_retention_used_ratio{stream="shop", reader="idle"}
        values: 0x10
      - series: walbraid_stream_retention_used_ratio{stream="shop", reader="delayed"}
        values: 0.5x10
      - series: walbraid_stream_retention_used_ratio{stream="shop", reader="caught up"}
        values: 0.9x8 0 0
    promql_expr_test:
      - expr: count by (alertname, reader) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WalbraidRetentionAtRisk", reader="stopped"}', value: 1}
          - {labels: '{alertname="WalbraidRetentionAtRisk", reader="at times unknown"}', value: 1}
