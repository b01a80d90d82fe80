-- Sessions, standbys and prepared transactions that hold back xmin or hold a lock.
-- `identity` stays the same for as long as one transaction lasts.
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks),
-- The report is ordered by age, so all rows need the same time.
instant AS MATERIALIZED (SELECT clock_timestamp()),
blockers AS (SELECT DISTINCT unnest(pg_blocking_pids(pid)) AS pid FROM locks WHERE NOT granted),
owners AS (
    SELECT pid, virtualtransaction, array_agg(transactionid) AS xids,
           bool_or(NOT granted) AS waits, min(waitstart) AS waits_since,
           array_agg(mode || ' on ' || relation::regclass ORDER BY mode, relation) FILTER (
               WHERE granted AND locktype = 'relation' AND d.datname = current_database()
                 AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock',
                                  'SIReadLock')) AS locks,
           bool_or(locktype = 'relation') AS locks_tables
    FROM locks LEFT JOIN pg_database d ON d.oid = database
    WHERE mode <> 'SIReadLock'
    GROUP BY 1, 2
)
SELECT concat_ws(' ', a.pid, CASE WHEN k.standby THEN a.backend_xmin::text
                                  ELSE o.virtualtransaction END) AS identity,
       CASE WHEN k.standby THEN 'standby_feedback'
            WHEN a.application_name LIKE 'pg\_dump%' THEN 'pg_dump'
            WHEN a.state = 'idle' THEN 'session_lock'
            WHEN a.query ~* '(^|;)\s*(declare\s.*\scursor|fetch|move)\s' THEN 'cursor'
            WHEN a.state LIKE 'idle in%' THEN 'idle_transaction'
            ELSE 'long_transaction' END AS kind,
       a.pid, NULL AS gid, a.usename AS role, a.datname AS database,
       nullif(a.application_name, '') AS application,
       a.backend_xid::text AS xid, age(a.backend_xid) AS xid_age,
       CASE WHEN NOT k.vacuum THEN greatest(age(a.backend_xid), age(a.backend_xmin)) END AS age,
       extract(epoch FROM (TABLE instant) -
           CASE WHEN k.standby AND current_setting('track_commit_timestamp')::bool
                THEN pg_xact_commit_timestamp(a.backend_xmin) ELSE a.xact_start END
       )::float8 AS seconds,
       extract(epoch FROM o.waits_since - a.xact_start)::float8 AS seconds_before_wait,
       k.standby OR a.datname IS NOT DISTINCT FROM current_database() AS local,
       coalesce(o.locks, '{}') AS locks, coalesce(o.waits, false) AS waits,
       coalesce(o.locks_tables, false) OR a.pid IN (TABLE blockers) AS has_locks
FROM pg_stat_activity a
LEFT JOIN owners o ON o.pid = a.pid
CROSS JOIN LATERAL (
    SELECT a.datid IS NULL AND a.pid IN (SELECT pid FROM pg_stat_replication),
           a.pid IN (SELECT pid FROM pg_stat_progress_vacuum)) AS k (standby, vacuum)
WHERE a.pid <> pg_backend_pid() AND coalesce(a.leader_pid, a.pid) = a.pid
  AND (a.pid IN (TABLE blockers) OR o.waits
       OR k.standby AND age(a.backend_xmin) > 0
       OR NOT k.standby AND NOT k.vacuum
          AND (coalesce(a.backend_xid, a.backend_xmin) IS NOT NULL OR o.locks_tables))
UNION ALL
SELECT 'prepared ' || p.transaction, 'prepared_transaction', NULL, p.gid, p.owner, p.database, NULL,
       p.transaction::text, age(p.transaction), age(p.transaction),
       extract(epoch FROM (TABLE instant) - p.prepared)::float8, NULL,
       p.database = current_database(), coalesce(o.locks, '{}'), false, true
FROM pg_prepared_xacts p
LEFT JOIN owners o ON o.pid IS NULL AND p.transaction = ANY (o.xids)
