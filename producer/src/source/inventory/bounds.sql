-- A subquery: the condition for the rows of partition `c`, whose row of pg_inherits is `i`. It is
-- NULL unless the key is one column, with a list or with a range that depends on no collation.
-- pg_get_partition_constraintdef covers every key, but would lock each partition.
select case
    when partstrat = 'l' and bound <> 'DEFAULT'
        then name || substr(bound, length('FOR VALUES') + 1)
    when partstrat = 'r' and bound <> 'DEFAULT' and partcollation[0] = 0 then (
        select concat_ws(' AND ', name || ' >= ' || nullif(ends[1], 'MINVALUE'),
                         name || coalesce(' < ' || nullif(ends[2], 'MAXVALUE'), ' IS NOT NULL'))
          from regexp_match(bound, '^FOR VALUES FROM [(]([^()]+)[)] TO [(]([^()]+)[)]$') ends
         where ends is not null)
    end
  from pg_partitioned_table
  join pg_attribute k on k.attrelid = partrelid and k.attnum = partattrs[0],
       quote_ident(k.attname) name, pg_get_expr(c.relpartbound, 0) bound
 where partrelid = i.inhparent and partnatts = 1
