//! Two random schemas are equal after `schema apply`, by `schema diff` and by an independent query.
//!
//! `WALBRAID_SEED=n WALBRAID_SCHEMA_ROUNDS=1` repeats one round.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;
use walbraid_tests::soak;
use walbraid_tests::stack::Stack;

const CHOICES: &str = include_str!("choices.sql");

const RESET: &str = "DROP SCHEMA IF EXISTS lib, public CASCADE; CREATE SCHEMA public;
    ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM pg_monitor";

/// The definitions that are not expressions, from PostgreSQL's own views.
const DEFINITIONS: &str = "
SELECT line FROM (
    SELECT table_schema, concat_ws(' ', table_name, column_name, udt_name, domain_name, is_nullable,
        character_maximum_length, collation_name, column_default, identity_generation, is_generated)
    FROM information_schema.columns
    UNION ALL SELECT schemaname, concat_ws(' ', tablename, tableowner, rowsecurity) FROM pg_tables
    UNION ALL SELECT schemaname, split_part(indexdef, ' WHERE ', 1) FROM pg_indexes
    UNION ALL SELECT schemaname, concat_ws(' ', sequencename, data_type, increment_by, cycle)
    FROM pg_sequences
    UNION ALL SELECT connamespace::regnamespace::text,
        concat_ws(' ', conname, contype, convalidated)
    FROM pg_constraint WHERE contype <> 'n' AND conparentid = 0
    UNION ALL SELECT table_schema, concat_ws(' ', table_name, column_name, grantee, privilege_type)
    FROM information_schema.column_privileges
    UNION ALL SELECT trigger_schema, concat(trigger_name, event_manipulation)
    FROM information_schema.triggers
    UNION ALL SELECT schemaname, concat(policyname, roles, cmd) FROM pg_policies
    UNION ALL SELECT routine_schema, concat(routine_name, data_type, security_type)
    FROM information_schema.routines WHERE routine_name IN ('twice', 'stamp')
) d (schema, line) WHERE schema IN ('public', 'lib') ORDER BY line COLLATE \"C\"";

/// Replaces each `{a|b}` by one of its options.
pub(crate) fn choose(line: &str, random: &mut StdRng) -> String {
    let mut pieces = line.split(['{', '}']);
    let mut statement = String::new();
    while let Some(text) = pieces.next() {
        let options = Vec::from_iter(pieces.next().unwrap_or_default().split('|'));
        statement += text;
        statement += options[random.random_range(..options.len())];
    }
    statement
}

/// Creates a schema, and returns the statements that succeeded.
async fn create(session: &Session, random: &mut StdRng) -> String {
    session.run(RESET).await;
    let mut script = String::new();
    for line in CHOICES.lines().filter(|line| !line.starts_with("--")) {
        let statement = choose(line.trim_start_matches('!'), random);
        if (line.starts_with('!') || random.random_bool(0.6))
            && session.try_rows(&statement).await.is_ok()
        {
            script += &format!("{statement};\n");
        }
    }
    script
}

async fn check(bed: &Bed, rounds: u64) {
    let setting = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = setting("WALBRAID_SEED").unwrap_or(1);
    let (publisher, subscriber) = bed.sessions().await;
    // With replicated DDL, the subscriber's own objects would be no difference.
    let pipeline = bed.not_set_up(&bed.config().without(&["ddl.mode"]));
    let mut failures = Vec::new();
    for seed in first..first + setting("WALBRAID_SCHEMA_ROUNDS").unwrap_or(rounds) {
        let mut random = StdRng::seed_from_u64(seed);
        let wanted = create(&publisher, &mut random).await;
        let present = create(&subscriber, &mut random).await;
        publisher
            .run("ALTER TYPE lib.mood ADD VALUE 'calm' BEFORE 'glad'")
            .await;
        let applied = pipeline
            .run(&["schema", "apply", "--yes", "--allow-drop"])
            .await;
        let left = pipeline.run(&["schema", "diff"]).await;
        let (source, target) = (
            publisher.rows(DEFINITIONS).await,
            subscriber.rows(DEFINITIONS).await,
        );
        if (applied.code, left.code) != (0, 0) || source != target {
            eprintln!(
                "seed {seed}\n{wanted}-- subscriber\n{present}-- plan\n{}",
                applied.stdout
            );
            let differing = source.iter().chain(&target);
            let differing =
                differing.filter(|line| !source.contains(line) || !target.contains(line));
            let (error, left) = (applied.stderr, left.stdout);
            let first = Vec::from_iter(differing.take(2));
            failures.push(format!("seed {seed}: {error}{left}{first:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn random_schemas_become_equal() {
    check(&Bed::new().await, 3).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn many_random_schemas_become_equal() {
        check(&Bed::new().await, soak::count(12, 40)).await;
    }

    #[tokio::test]
    async fn random_schemas_become_equal_between_versions() {
        for (publisher, subscriber) in [(14, 19), (18, 15)] {
            let bed = Bed::on(Stack::own(publisher, subscriber).await)
                .await
                .bare();
            check(&bed, soak::count(2, 10)).await;
        }
    }
}
