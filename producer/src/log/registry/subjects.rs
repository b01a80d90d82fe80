//! The topic's subjects, found and removed.
//!
//! Registries list their subjects each in its own way: some give a part of them at a time, some
//! take no notice of what is asked for, and Apicurio ends the list after 1,000, those that were
//! deleted among them. So the list is asked for by prefix, part by part and with the deleted ones,
//! and the subjects that must be there are asked for by name. Where some may be left, it is said.

use std::collections::BTreeSet;

use reqwest::StatusCode;
use walbraid_schemas::{Stop, StopKind, names};

use super::{Refused, SchemaRegistry, escaped};
use crate::error::Failure;

/// Subjects asked for at a time; a list that is shorter was not cut.
const PART: usize = 1_000;

/// What the registry lists.
struct Listed {
    subjects: BTreeSet<String>,
    /// There may be more of them.
    is_cut: bool,
}

impl SchemaRegistry {
    /// Removes every subject of the topic, those of `tables` among them, and returns their names.
    pub(crate) async fn remove_subjects(
        &self,
        tables: &[(String, String)],
    ) -> Result<Vec<String>, Failure> {
        let Listed { subjects, is_cut } = self.listed().await?;
        if is_cut {
            tracing::warn!(
                "schema registry lists {} subjects and no more: it may keep some of tables that \
                 are not published any more, as \"{}.schema.table\"",
                subjects.len(),
                self.topic
            );
        }
        let of_tables = tables
            .iter()
            .map(|(schema, table)| names::table_subject(&self.topic, schema, table));
        let mut ours: BTreeSet<String> = of_tables.collect();
        ours.insert(names::envelope_subject(&self.topic));
        let is_ours = |name: &String| names::is_table_subject(&self.topic, name);
        ours.extend(subjects.into_iter().filter(is_ours));
        let mut removed = Vec::new();
        for subject in ours {
            if self.remove(&subject).await? {
                removed.push(subject);
            }
        }
        Ok(removed)
    }

    async fn listed(&self) -> Result<Listed, Failure> {
        // It tells best what is no registry.
        self.reach().await?;
        let prefix = escaped(&self.topic);
        let mut subjects = BTreeSet::new();
        loop {
            let known = subjects.len();
            let path =
                format!("subjects?subjectPrefix={prefix}&deleted=true&offset={known}&limit={PART}");
            let part = self.part(&path).await.map_err(|refused| {
                let message = format!("schema registry does not list its subjects: {refused}");
                Failure::Definite(Stop::new(StopKind::RegistryUnreachable, message))
            })?;
            let is_end = part.is_empty();
            subjects.extend(part);
            if subjects.len() == known {
                // What comes again comes from a registry that knows of no parts.
                let is_cut = !is_end && known >= PART;
                return Ok(Listed { subjects, is_cut });
            }
        }
    }

    async fn part(&self, path: &str) -> Result<Vec<String>, Refused> {
        let answer = self.ask(path, |address| self.client.get(address)).await?;
        Ok(answer.json().await?)
    }

    /// Removes a subject; false if there is none.
    async fn remove(&self, subject: &str) -> Result<bool, Failure> {
        let path = format!("subjects/{}", escaped(subject));
        match self.ask(&path, |address| self.client.delete(address)).await {
            Ok(_) => Ok(true),
            Err(refused) if refused.status == Some(StatusCode::NOT_FOUND) => Ok(false),
            Err(refused) => {
                let message = format!("subject \"{subject}\" could not be removed: {refused}");
                Err(Stop::new(StopKind::RegistryUnreachable, message).into())
            }
        }
    }
}
