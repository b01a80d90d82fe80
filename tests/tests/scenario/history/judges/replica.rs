//! The judges "healthy" and "kept", which compare a replica with its publisher.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, until};

use super::HistoryJudge;
use crate::history::answers::{
    AnswerRow, NameWords, TABLES_AND_VIEWS, attempt, dump_schema, list_lines, open_session,
    read_all, read_rows,
};
use crate::history::player::HistoryPlayer;

/// The tables that have a higher number than their sequence.
const OVERTAKEN_SEQUENCES: &str = "
    SELECT attrelid::regclass FROM pg_attribute,
        pg_get_serial_sequence(attrelid::regclass::text, attname) AS sequence
    WHERE attname LIKE 'auto%' AND sequence IS NOT NULL AND query_to_xml(format(
        'SELECT 1 FROM %s WHERE %I > coalesce(pg_sequence_last_value(%L), 0)',
        attrelid::regclass, attname, sequence), false, true, '')::text <> ''";

impl HistoryPlayer {
    /// Waits until the stream has no problem but marks of shared tables, and returns those tables.
    pub(super) async fn await_health(&self) -> NameWords {
        let started = Instant::now();
        until("the stream is healthy", 5 * PATIENCE, async || {
            let outcome = self.shell.run("status --json --strict").await;
            let status: Value = outcome.stdout.parse().unwrap_or_default();
            let marks = status["out_of_sync"].as_array().into_iter().flatten();
            let tables = marks.map(|mark| mark["table"].as_str().unwrap().to_owned());
            let tables = Vec::from_iter(tables);
            let problems = status["problems"].as_array().map_or(usize::MAX, Vec::len);
            let is_shared = |table: &String| self.notes.shared.matches(table);
            let is_explained = tables.iter().all(is_shared) && problems <= tables.len();
            if outcome.code == 0 || !tables.is_empty() && is_explained {
                return Some(NameWords(tables));
            }
            if started.elapsed() > PATIENCE {
                let problems = format!("{}{}", status["problems"], outcome.stderr);
                HistoryJudge::Unattended.fail(format!("the stream stays unhealthy: {problems}"));
            }
            None
        })
        .await
    }

    pub(super) async fn judge_replica(&self, url: &str, marked: &NameWords) {
        let (publisher, replica) = (open_session(&self.live.url).await, open_session(url).await);
        let kept = read_rows(&publisher, "kept", &NameWords::default()).await;
        let kept = kept.unwrap();
        judge_kept_rows(&replica, &kept).await;

        let mut ignored = self.notes.ignored.clone();
        ignored.0.extend(marked.0.clone());
        let name = &self.bed.name;
        let roles = format!("SELECT rolname FROM pg_roles WHERE starts_with(rolname, '{name}')");
        let roles = attempt(&replica, &roles).await.unwrap();
        for role in ["NONE".to_owned()].into_iter().chain(roles) {
            // The analyst has no role on the publisher.
            let set_role = format!("SET ROLE {role}");
            if attempt(&publisher, &set_role).await.is_err() {
                continue;
            }
            replica.run(&set_role).await;
            let expected = list_lines(&read_all(&publisher, TABLES_AND_VIEWS, &ignored).await);
            let mut answers = read_all(&replica, TABLES_AND_VIEWS, &ignored).await;
            for (_, answer) in answers.iter_mut().filter(|(table, _)| *table != "kept") {
                let is_kept =
                    |row: &AnswerRow| kept.iter().any(|it| it.get("tag") == row.get("tag"));
                answer
                    .iter_mut()
                    .for_each(|rows| rows.retain(|row| !is_kept(row)));
            }
            let mut found = list_lines(&answers);
            found.retain(|line| expected.contains(line) || !self.notes.shared.matches(line));
            let what = format!("role {role} gets other answers on a healthy replica");
            HistoryJudge::Healthy.compare(&what, &expected, &found);
        }

        replica.run("RESET ROLE").await;
        let overtaken = BTreeSet::from_iter(attempt(&replica, OVERTAKEN_SEQUENCES).await.unwrap());
        HistoryJudge::Healthy.compare("a sequence is behind", &BTreeSet::new(), &overtaken);
        let own = "walbraid PUBLICATION reports analyst";
        let ignored = self.notes.ignored.clone().with(own);
        let (expected, found) = tokio::join!(
            dump_schema(&self.pg_dump, &self.live.url, name, &ignored),
            dump_schema(&self.pg_dump, url, name, &ignored)
        );
        HistoryJudge::Healthy.compare("a healthy replica has another dump", &expected, &found);
    }
}

/// The application lists in its table `kept` the rows that only the replica has.
async fn judge_kept_rows(replica: &Session, kept: &[AnswerRow]) {
    for row in kept {
        let (table, tag, value) = (row["name"].as_str().unwrap(), &row["tag"], &row["n"]);
        let select = format!(
            "SELECT count(*) FROM {table} t, to_jsonb(t) j WHERE tag = {tag}
             AND coalesce(coalesce(j -> 'n', j -> 'm')::numeric = {value}, {value} IS NULL)"
        );
        let count = replica.value(&select).await;
        if count != "1" {
            HistoryJudge::Kept.fail(format!("{table} has {count} rows with the tag {tag}"));
        }
    }
}
