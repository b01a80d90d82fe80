//! TRUNCATE: which tables the one statement names.
//!
//! Where partitions are published by themselves, the log names all of them and never their root.
//! The server refuses that as soon as a foreign key leads from the root, or from a partition that
//! has partitions itself: of a table that is referenced it wants those that reference it in the
//! same statement, and it means the one that has the key. So where all partitions of such a root
//! are named, the root stands for them.
//!
//! The subscriber may have got another partition since its catalogue was read, of which the log
//! says nothing. So the statement looks, under its own lock, whether those that it emptied are the
//! ones that were named; if not it fails as one does whose table has changed, and the catalogue is
//! read anew.

use std::collections::{BTreeMap, BTreeSet};

use crate::mapping::Mapped;
use crate::sql::statement::{Expect, Statement, StatementText};
use crate::table::relation::{Relation, RelationKind, Whole};
use crate::text::quote;

/// TRUNCATE of several relations in one statement. What else references them is the subscriber's
/// own, and is truncated only where `cascade` says so.
pub fn truncate(relations: &[&Mapped], restart_identity: bool, cascade: bool) -> Statement {
    if relations.iter().any(|mapped| mapped.is_parking()) {
        return truncate_or_delete(relations, restart_identity);
    }
    let relations: Vec<&Relation> = relations
        .iter()
        .map(|mapped| &**mapped.relation())
        .collect();
    let mut named: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for relation in &relations {
        for whole in &relation.wholes {
            let partitions = named.entry(whole.oid).or_default();
            if relation.kind != RelationKind::Partitioned {
                partitions.insert(relation.oid);
            }
        }
    }
    let is_named = |whole: &&Whole| named.get(&whole.oid).map(BTreeSet::len) == Some(whole.leaves);
    let mut targets: Vec<String> = Vec::with_capacity(relations.len());
    let mut roots: BTreeSet<u32> = BTreeSet::new();
    for relation in relations {
        let whole = relation.wholes.iter().find(is_named);
        let target = whole.map_or_else(|| relation.target_sql(), |whole| whole.sql.clone());
        roots.extend(whole.map(|whole| whole.oid));
        if !targets.contains(&target) {
            targets.push(target);
        }
    }
    named.retain(|root, _| roots.contains(root));
    let identity = if restart_identity {
        "RESTART IDENTITY"
    } else {
        "CONTINUE IDENTITY"
    };
    let others = if cascade { "CASCADE" } else { "RESTRICT" };
    let targets = targets.join(", ");
    let mut sql = format!("TRUNCATE TABLE {targets} {identity} {others}");
    if !named.is_empty() {
        let looks: String = named
            .iter()
            .map(|(root, found)| look(*root, found))
            .collect();
        sql = format!("DO {}", quote::literal(&format!("BEGIN {sql}; {looks}END")));
    }
    Statement::new(StatementText::new(sql), Expect::Anything)
}

/// Empties the relations that are not parked. During a table copy, one TRUNCATE of the publisher
/// is applied in several parts, so a foreign key may forbid it. The rows are then deleted.
pub(crate) fn truncate_or_delete(relations: &[&Mapped], restart_identity: bool) -> Statement {
    let mut applied = relations.to_vec();
    applied.retain(|mapped| !mapped.is_parking());
    let mut body = String::from("BEGIN ");
    if !applied.is_empty() {
        body.push_str(truncate(&applied, restart_identity, false).sql());
        body.push_str("; EXCEPTION WHEN feature_not_supported THEN ");
        for mapped in applied {
            body.push_str(&format!("DELETE FROM {}; ", mapped.relation().target_sql()));
        }
    }
    body.push_str("END");
    Statement::new(
        StatementText::new(format!("DO {}", quote::literal(&body))),
        Expect::Anything,
    )
}

/// Fails unless these are all partitions of the root that hold rows.
fn look(root: u32, partitions: &BTreeSet<u32>) -> String {
    let partitions: Vec<String> = partitions.iter().map(u32::to_string).collect();
    let partitions = partitions.join(", ");
    format!(
        "IF ARRAY(WITH RECURSIVE part (oid) AS (\
             SELECT {root}::pg_catalog.oid \
             UNION ALL SELECT i.inhrelid FROM part \
             JOIN pg_catalog.pg_inherits i ON i.inhparent = part.oid \
             JOIN pg_catalog.pg_class p ON p.oid = i.inhrelid AND p.relispartition) \
         SELECT c.oid FROM part JOIN pg_catalog.pg_class c ON c.oid = part.oid \
         WHERE c.relkind <> 'p' ORDER BY c.oid) \
         IS DISTINCT FROM ARRAY[{partitions}]::pg_catalog.oid[] THEN \
         RAISE invalid_table_definition USING MESSAGE = pg_catalog.format(\
             'partitions of relation \"%s\" are not those that were truncated', \
             {root}::pg_catalog.regclass); END IF; "
    )
}
