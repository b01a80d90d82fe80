//! Finds, before anything is created, what would stand in the way of a later cutover.

use walbraid_producer::source::facts;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use super::SetupRun;
use super::before::report_warning;
use crate::operator::Operator;
use crate::servers::publisher::relations::{RelationList, gaps};
use crate::servers::session::OrStop;
use crate::servers::subscriber::locale::LocaleComparison;
use crate::servers::table_sync::copy_targets::list;

const CARRY_HINT: &str = "`walbraid cutover` refuses while they have data. Carry it over as \
    `walbraid help switch` shows, or accept its loss with `--accept unlogged` or \
    `--accept large-objects`.";

impl SetupRun<'_> {
    /// Refuses a new migration that only another database could save, and warns of the rest. The
    /// cutover has examined the servers of a reverse stream.
    pub(super) async fn check_migration(&self, operator: &dyn Operator) -> Result<(), Stop> {
        if self.is_reversal {
            return Ok(());
        }
        let is_migration = self.config.init.is_migration;
        let locales = match LocaleComparison::read(self.publisher, self.subscriber).await {
            Err(stop) if is_migration && !self.accepts_locale => return Err(stop),
            outcome => outcome.ok(),
        };
        if let Some(stop) = locales.as_ref().and_then(LocaleComparison::to_refusal)
            && is_migration
            && !self.accepts_locale
            && !self.is_stream_ready().await?
        {
            return Err(stop);
        }
        let mut warnings = Vec::from_iter(locales.and_then(|one| one.to_warning()));
        let facts = facts::facts(self.publisher).await.or_stop("publisher")?;
        warnings.extend(facts.warn_of_awaited_producer(&self.config.producer.publisher));
        if is_migration {
            warnings.extend(self.list_unreplicated_data().await?);
        }
        for warning in &warnings {
            report_warning(operator, warning);
        }
        Ok(())
    }

    async fn list_unreplicated_data(&self) -> Result<Vec<Finding>, Stop> {
        let mut messages = Vec::new();
        let relations = RelationList::read(self.config, self.publisher).await?;
        let unlogged = relations.list_unlogged();
        if !unlogged.is_empty() {
            messages.push(format!(
                "unlogged tables are not replicated: {}",
                list(&unlogged)
            ));
        }
        let select = "SELECT FROM pg_largeobject_metadata LIMIT 1";
        if self.publisher.fetch_optional(select, &[]).await?.is_some() {
            messages.push("the database has large objects, which are not replicated".to_owned());
        }
        let warn = |message: String| Finding::warning(gaps::SUBJECT, message, CARRY_HINT);
        Ok(messages.into_iter().map(warn).collect())
    }
}
