//! Compares the schemas in bounded memory, for processes that do it again and again.
//!
//! A survey reads an outline of both catalogs, and describes a piece of it at a time. It keeps
//! a small record for each entry, under a hash of all that the entry's comparison depends on.
//! The next survey describes only the entries whose hash is new, also after an interruption.
//!
//! The facts that pieces share begin empty in each survey. They grow until no hash changes, so an
//! object that nothing needs any longer is no longer compared.

mod outline;
mod record;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use walbraid_catalog::{
    CatalogAddress, CatalogSchema, DifferenceKind, ObjectId, SchemaDifference, SchemaScope,
    SchemaTranslator, SharedFacts,
};
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::OnPublisher;

use self::outline::{CatalogOutline, EntryContext, EntryKind, hash_of};
use self::record::{
    EntryFacts, EntryRecord, FindingCounts, PieceComparison, list_table_schemas, push_new,
};
use super::reader::{self, ObjectList};
use super::sharing::SchemaHolder;
use super::uncompared::ComparisonRemarks;
use super::{ReductionRules, SchemaComparer, SchemaComparison, UncomparedObject};
use crate::config::Config;
use crate::servers::session::OrStop;

/// After this time, a survey follows each piece with a pause of a multiple of the piece's duration.
/// That limits its share of both servers.
const FULL_SPEED_TIME: Duration = Duration::from_secs(30);
const PAUSE_FACTOR: u32 = 3;

/// A survey keeps a limited number of findings of each class, so no class can hide another.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum FindingClass {
    AccessRule,
    Definition,
    Note,
}

/// Turns a difference into what a survey keeps of it.
pub(crate) trait DifferenceJudge {
    type Judgment;

    /// `None` for a difference of no interest. A finding without a class is always kept. Later
    /// surveys reuse the judgment while the objects and their roles are unchanged.
    fn judge(
        &self,
        comparison: &SchemaComparison,
        difference: &SchemaDifference,
    ) -> Option<(Option<FindingClass>, Self::Judgment)>;
}

/// The result of a survey.
pub(crate) struct SurveyOutcome<'a, T> {
    /// In the order of [`SchemaComparison::differences`].
    pub(crate) findings: Vec<(&'a ObjectId, DifferenceKind, &'a T)>,
    /// The unpublished objects that a missing or different object needs.
    pub(crate) prerequisites: HashSet<&'a ObjectId>,
    /// Whether there was no difference at all, not even one of no interest.
    pub(crate) are_equal: bool,
    pub(crate) uncompared: Vec<UncomparedObject>,
}

/// The hashes of an entry's context, and of the shared facts that concern it.
type RecordKey = (u64, u64);

/// The records of the last survey.
pub(crate) struct SchemaSurvey<T> {
    records: HashMap<RecordKey, EntryRecord<T>>,
}

impl<T> Default for SchemaSurvey<T> {
    fn default() -> Self {
        let records = HashMap::new();
        Self { records }
    }
}

/// The shared facts, with the objects sorted by the hash of their entry's name.
#[derive(Default)]
struct SurveyFacts {
    needed: BTreeMap<u64, Vec<ObjectId>>,
    stored: BTreeMap<u64, Vec<ObjectId>>,
    owners: BTreeSet<String>,
    reader_writes: bool,
}

impl SurveyFacts {
    fn add(&mut self, facts: &EntryFacts) {
        for (all, own) in [
            (&mut self.needed, &facts.needed),
            (&mut self.stored, &facts.stored),
        ] {
            for (entry, id) in own {
                push_new(all.entry(*entry).or_default(), id.clone());
            }
        }
        self.owners.extend(facts.owners.iter().cloned());
        self.reader_writes |= facts.reader_writes;
    }

    fn select(&self, outline: &CatalogOutline, places: &BTreeSet<usize>) -> SharedFacts {
        let mut shared = SharedFacts::default();
        for entry in places.iter().map(|place| &outline.entries[*place]) {
            let name = hash_of((&entry.name, entry.kind));
            (shared.needed).extend(self.needed.get(&name).into_iter().flatten().cloned());
            (shared.stored).extend(self.stored.get(&name).into_iter().flatten().cloned());
        }
        shared.reader_writes = self.reader_writes;
        shared
    }

    fn hash_for(&self, outline: &CatalogOutline, place: usize) -> u64 {
        let entry = &outline.entries[place];
        // A partition that only the subscriber has is compared if its table is.
        let places = match entry.addresses[0].is_empty() {
            true => outline.find_context(place).with_parts,
            false => BTreeSet::new(),
        };
        let shared = self.select(outline, &(&places | &BTreeSet::from([place])));
        let owners = (entry.kind == EntryKind::Other).then_some(&self.owners);
        hash_of((shared.needed, shared.stored, shared.reader_writes, owners))
    }
}

/// The inputs of one survey.
struct SurveyRun<'a> {
    config: &'a Config,
    outline: CatalogOutline,
    rules: ReductionRules,
    translator: SchemaTranslator,
    /// The scope of the whole stream. The comparer's is that of the current piece.
    scope: SchemaScope,
    shared: SurveyFacts,
    began: Instant,
}

impl<'a> SurveyRun<'a> {
    async fn begin(config: &'a Config, servers: &SchemaComparer) -> Result<Self, Stop> {
        let began = Instant::now();
        let rules = servers.read_rules(config).await?;
        let is_published = |role: &str| rules.local.publisher_roles.contains(role);
        let hash_role = |role: &str| hash_of((is_published(role), rules.owners.classify(role)));
        let (source, target) = tokio::try_join!(
            outline::read_rows(&servers.publisher, &hash_role),
            outline::read_rows(&servers.subscriber, &hash_role)
        )?;
        // An extension that this misses is newer than the outline, and so changes the next one.
        let translator = servers.read_translator().await?;
        let mut outline = CatalogOutline::new(OnPublisher::new(source), target, translator.map());
        let published = outline.list_published_schemas();
        let mut scope = servers.scope.clone();
        for entry in &mut outline.entries {
            let (name, options) = (&entry.name, &config.consumer.replication);
            let is_published = published.contains(&name.schema);
            let holder = servers.sharing.find_holder(&name.schema, is_published);
            entry.is_foreign = holder == SchemaHolder::Others && entry.addresses[0].is_empty();
            let is_whole =
                holder != SchemaHolder::Others && servers.published.covers_schema(&name.schema);
            if is_whole && matches!(entry.kind, EntryKind::Schema | EntryKind::Other) {
                scope.whole_schemas.insert(name.schema.clone());
            }
            let table = scope.tables.get(name);
            entry.has_column_list = table.is_some_and(|one| !one.unpublished_columns.is_empty());
            let table =
                table.map(|one| (one.is_filtered, one.is_archive, &one.unpublished_columns));
            let writer = (rules.writers.as_ref()).and_then(|all| all.find(name, options));
            let writer = writer.map(|one| one.to_string());
            let is_excepted = scope.excluded.contains(name);
            let flags = [is_whole, is_excepted, rules.local.replicated.contains(name)];
            entry.version = hash_of((entry.version, holder, table, writer, flags));
        }
        outline.inherit_column_lists();
        let shared = SurveyFacts::default();
        Ok(Self {
            config,
            outline,
            rules,
            translator,
            scope,
            shared,
            began,
        })
    }

    /// For each entry, the hash of everything but the shared facts that its comparison depends on.
    fn hash_contexts(&self, servers: &SchemaComparer) -> Vec<u64> {
        let Self { outline, scope, .. } = self;
        let list_versions = |places: &BTreeSet<usize>| {
            Vec::from_iter(places.iter().map(|one| outline.entries[*one].version))
        };
        let common = hash_of((
            list_versions(&outline.common),
            (
                servers.majors(),
                servers.sharing.summarize(),
                &scope.reader,
                &scope.writers,
                scope.whole_schemas.is_empty(),
            ),
            self.rules.owners.classify_administrators(),
            &self.rules.public_schema,
            &self.rules.other_roles,
            &self.rules.keyless_tables,
        ));
        let hash_context = |place: usize| {
            let context = outline.find_context(place);
            let versions = [&context.with_parts, &context.without_parts].map(list_versions);
            hash_of((common, outline.entries[place].version, versions))
        };
        (0..outline.entries.len()).map(hash_context).collect()
    }

    fn select_scope(&self, places: &BTreeSet<usize>) -> SchemaScope {
        let (mut scope, whole) = (SchemaScope::default(), &self.scope);
        for name in places.iter().map(|one| &self.outline.entries[*one].name) {
            let table = whole.tables.get(name);
            (scope.tables).extend(table.map(|one| (name.clone(), one.clone())));
            scope.excluded.extend(whole.excluded.get(name).cloned());
        }
        scope.whole_schemas.clone_from(&whole.whole_schemas);
        scope.reader.clone_from(&whole.reader);
        scope.writers.clone_from(&whole.writers);
        let mut shared = self.shared.select(&self.outline, places);
        shared.owners.clone_from(&self.shared.owners);
        scope.shared = Some(shared);
        scope
    }

    /// Describes a piece on one server. Also returns the entry of each whole object.
    async fn describe_side(
        &self,
        servers: &SchemaComparer,
        side: usize,
        piece: &EntryContext,
    ) -> Result<(CatalogSchema, Vec<(ObjectId, usize)>), Stop> {
        let (mut list, mut places) = (ObjectList::default(), HashMap::new());
        for &place in piece.with_parts.union(&piece.without_parts) {
            for &(class, oid) in &self.outline.entries[place].addresses[side] {
                places.insert((class, oid, 0), place);
                list.all.push(oid);
                (list.without_parts).extend(piece.without_parts.contains(&place).then_some(oid));
            }
        }
        let session = [&servers.publisher, &servers.subscriber][side];
        let [first, second] = servers.majors();
        let (lowest, translator) = (first.min(second), [Some(&self.translator), None][side]);
        let described = reader::describe_listed(session, lowest, translator, Some(&list)).await;
        let (schema, wholes) = described.or_stop(session.server())?;
        let find_place =
            |(id, address): (ObjectId, CatalogAddress)| Some((id, *places.get(&address)?));
        Ok((schema, wholes.into_iter().filter_map(find_place).collect()))
    }

    async fn compare_piece(
        &self,
        servers: &mut SchemaComparer,
        piece: &EntryContext,
    ) -> Result<PieceComparison<'_>, Stop> {
        let ((source, source_places), (target, target_places)) = tokio::try_join!(
            self.describe_side(servers, 0, piece),
            self.describe_side(servers, 1, piece)
        )?;
        let writable = (source.objects.values()).filter(|one| self.scope.lets_reader_write(one));
        let writable = writable.map(|one| one.id.clone()).collect();
        servers.scope = self.select_scope(&(&piece.with_parts | &piece.without_parts));
        let comparison = (servers.reduce_with(self.config, &self.rules, source, target)).await?;
        Ok(PieceComparison {
            outline: &self.outline,
            comparison,
            scope: std::mem::take(&mut servers.scope),
            places: source_places.into_iter().chain(target_places).collect(),
            writable,
            unattributed: Vec::from_iter(std::mem::take(&mut servers.unattributed)),
        })
    }
}

impl<T> SchemaSurvey<T> {
    /// Compares the entries that have no current record. After a failure, `servers` is unusable.
    pub(crate) async fn compare(
        &mut self,
        config: &Config,
        servers: &mut SchemaComparer,
        judge: &impl DifferenceJudge<Judgment = T>,
    ) -> Result<SurveyOutcome<'_, T>, Stop> {
        let mut run = SurveyRun::begin(config, servers).await?;
        let contexts = run.hash_contexts(servers);
        let current: HashSet<u64> = contexts.iter().copied().collect();
        (self.records).retain(|key, one| current.contains(&key.0) && !one.facts.is_provisional);
        let (mut keys, mut used) = (Vec::new(), HashSet::new());
        let mut described = 0_usize;
        loop {
            let next = (contexts.iter().enumerate())
                .map(|(place, context)| (*context, run.shared.hash_for(&run.outline, place)));
            let next: Vec<RecordKey> = next.collect();
            if next == keys {
                break;
            }
            keys = next;
            used.extend(keys.iter().copied());
            described += self.add_records(&run, servers, judge, &keys).await?;
            for record in keys.iter().filter_map(|key| self.records.get(key)) {
                run.shared.add(&record.facts);
            }
        }
        tracing::debug!(described, entries = keys.len(), "compared the schemas");
        self.records.retain(|key, _| used.contains(key));
        servers.scope = run.scope;

        let records = Vec::from_iter(keys.iter().map(|key| &self.records[key]));
        let facts = Vec::from_iter(records.iter().map(|record| &record.facts));
        let mut remarks = ComparisonRemarks::default();
        for own in facts.iter().filter_map(|one| one.remarks.as_deref()) {
            remarks.add(own);
        }
        let schemas = list_table_schemas(&run.outline, facts.iter().copied());
        let uncompared = servers.list_remarks(remarks, &schemas).await?;
        let findings = records.iter().flat_map(|record| &record.findings);
        let mut findings =
            Vec::from_iter(findings.map(|one| (&one.object, one.kind, &one.judgment)));
        findings.sort_by_key(|&(id, kind, _)| (kind == DifferenceKind::Extra, id));
        Ok(SurveyOutcome {
            findings,
            prerequisites: facts.iter().flat_map(|one| &one.prerequisites).collect(),
            are_equal: !facts.iter().any(|one| one.differs),
            uncompared,
        })
    }

    /// Makes the missing records of `keys`, and returns their number.
    async fn add_records(
        &mut self,
        run: &SurveyRun<'_>,
        servers: &mut SchemaComparer,
        judge: &impl DifferenceJudge<Judgment = T>,
        keys: &[RecordKey],
    ) -> Result<usize, Stop> {
        let (mut counts, mut missing) = (FindingCounts::default(), Vec::new());
        for (place, key) in keys.iter().enumerate() {
            match self.records.get(key) {
                Some(record) => record
                    .findings
                    .iter()
                    .for_each(|one| _ = counts.admit(one.class)),
                None if run.outline.entries[place].is_foreign => {
                    let (facts, findings) = (EntryFacts::default(), Vec::new());
                    self.records.insert(*key, EntryRecord { facts, findings });
                }
                None => missing.push(place),
            }
        }
        let mut pending = &missing[..];
        while !pending.is_empty() {
            let (members, piece) = run.outline.take_piece(&mut pending);
            let began = Instant::now();
            let compared = run.compare_piece(servers, &piece).await?;
            for (place, record) in compared.make_records(members, judge, &mut counts) {
                self.records.insert(keys[place], record);
            }
            if began - run.began > FULL_SPEED_TIME && !pending.is_empty() {
                tokio::time::sleep(began.elapsed() * PAUSE_FACTOR).await;
            }
        }
        Ok(missing.len())
    }
}

/// Keeps every difference, without the values of its facts.
struct NameJudge;

impl DifferenceJudge for NameJudge {
    type Judgment = SchemaDifference;

    fn judge(
        &self,
        _: &SchemaComparison,
        difference: &SchemaDifference,
    ) -> Option<(Option<FindingClass>, SchemaDifference)> {
        let mut difference = difference.clone();
        difference.possible_renames = Vec::new();
        for (_, source, target) in &mut difference.facts {
            (*source, *target) = (None, None);
        }
        Some((Some(FindingClass::Definition), difference))
    }
}

/// Lists the differences for the status page, which shows no values.
#[derive(Default)]
pub struct DifferenceWatcher {
    survey: SchemaSurvey<SchemaDifference>,
}

impl DifferenceWatcher {
    /// The present differences. If there are tens of thousands, it returns the first of them.
    pub async fn list_differences(
        &mut self,
        config: &Config,
        application: &str,
    ) -> Result<Vec<SchemaDifference>, Stop> {
        let mut servers = SchemaComparer::open(config, application).await?;
        let outcome = self
            .survey
            .compare(config, &mut servers, &NameJudge)
            .await?;
        let findings = outcome.findings.into_iter();
        Ok(findings.map(|(_, _, one)| one.clone()).collect())
    }
}
