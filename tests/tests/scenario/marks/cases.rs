//! DDL on the publisher, and the marks that it must cause.

/// The tables that each case starts with on both servers, in a schema of its own.
pub(super) const TABLES: &str = "
    CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1);
    CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (-1);
    CREATE TABLE root (id int PRIMARY KEY) PARTITION BY LIST (id);
    CREATE TABLE ten PARTITION OF root FOR VALUES IN (10);
    CREATE TABLE twenty PARTITION OF root FOR VALUES IN (20);
    INSERT INTO root VALUES (10), (20)";

/// The subscriber's tables for rows of tables that a case creates.
pub(super) const SUBSCRIBER: &str =
    "CREATE TABLE new (id int PRIMARY KEY); CREATE TABLE rest PARTITION OF root DEFAULT";

/// The publications that the cases share.
pub(super) const PUBLICATIONS: &str = "
    DROP PUBLICATION everything;
    CREATE PUBLICATION schemas;
    CREATE PUBLICATION listed WITH (publish_via_partition_root)";

/// A line of `cases.sql`.
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) marks: &'static str,
    pub(super) before: &'static str,
    pub(super) steps: Vec<&'static str>,
}

pub(super) fn list_cases() -> Vec<Case> {
    let parse = |line: &'static str| {
        let mut fields = line.split('|').map(str::trim);
        Case {
            name: fields.next().unwrap(),
            marks: fields.next().unwrap(),
            before: fields.next().unwrap(),
            steps: fields.collect(),
        }
    };
    let lines = include_str!("cases.sql").lines();
    Vec::from_iter(lines.filter(|line| !line.starts_with("--")).map(parse))
}
