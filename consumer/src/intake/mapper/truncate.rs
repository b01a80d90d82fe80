//! Gives the tables of a TRUNCATE their current scope, and their guards against removing another
//! writer's rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_apply::mapping::Target;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::envelope::Part;

use super::RecordMapper;
use super::outlet::MapperOutlet;
use crate::table_sync::OtherWriters;

/// How long the other writers are cached. Setting up another stream and starting it takes longer.
const WRITERS_LIFETIME: Duration = Duration::from_secs(1);

impl RecordMapper {
    /// Maps those of the part's tables in `truncated` again whose mapping has another scope.
    pub(super) async fn scope_truncates(
        &mut self,
        part: &Part,
        (targets, truncated): (&mut [Target], &BTreeSet<u32>),
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        self.flush(outlet).await?;
        let (mut places, mut relations) = (Vec::new(), Vec::new());
        for number in truncated {
            let place = *number as usize;
            if let Some(Ok(mapped)) = targets.get(place)
                && !mapped.is_excluded()
                && !mapped.is_parking()
            {
                places.push(place);
                relations.push(Arc::clone(mapped.relation()));
            }
        }
        let scopes = self.catalog.read_scopes(&relations, &outlet.stop).await?;
        for (at, scope) in scopes.iter().enumerate() {
            if !scope.describes(&relations[at]) {
                let table = &part.tables[places[at]];
                targets[places[at]] = self.map_table(table, Some(scope), outlet).await?;
            }
        }
        Ok(())
    }

    /// Guards the part's tables with the numbers in `truncated`. Waits for a subscriber that is
    /// unreachable.
    pub(super) async fn guard_truncates(
        &mut self,
        part: &Part,
        (targets, truncated): (&[Target], &BTreeSet<u32>),
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        self.flush(outlet).await?;
        let (stop, mut tables) = (&outlet.stop, Vec::new());
        for (number, (reference, target)) in (0..).zip(part.tables.iter().zip(targets)) {
            if let Ok(mapped) = target
                && truncated.contains(&number)
                && !mapped.is_excluded()
            {
                let metrics = &self.catalog.session.metrics;
                tables.push((self.tables.get(reference, stop, metrics).await?, mapped));
            }
        }
        let (catalog, stream) = (&mut self.catalog, &self.admission.stream);
        let mut retry = catalog
            .session
            .start_retry("reading the subscriber's catalog");
        loop {
            let limit = catalog.session.answer_limit;
            let attempt = async {
                let sql = catalog.session.take().await?;
                let (replication, cascades) =
                    (&catalog.rules.replication, catalog.rules.truncate_cascade);
                let (writers, read_at) = match catalog.writers.take() {
                    Some(cached) if cached.1.elapsed() < WRITERS_LIFETIME => cached,
                    _ => (
                        OtherWriters::read(&sql, stream, replication).await?,
                        Instant::now(),
                    ),
                };
                for (table, mapped) in &tables {
                    (writers.guard_truncate(&sql, replication, (table, mapped), cascades)).await?;
                }
                catalog.writers = Some((writers, read_at));
                catalog.session.put_back(sql);
                Ok(())
            };
            let outcome = stop.run_until_cancelled(in_time(limit, attempt)).await;
            let finished = catalog.session.finish_attempt(outcome, &mut retry, stop);
            if finished.await?.is_some() {
                return Ok(());
            }
        }
    }
}
