//! Works out how a table is published, following pgoutput's rules.

use std::collections::BTreeSet;
use std::iter::successors;

use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::inventory::{Member, MemberColumn, OmittedRemovals};

use super::catalog::{
    CatalogPublication, CatalogSnapshot, CatalogTable, CommandStamp, GENERATED_COLUMNS,
    PublicationListing,
};

/// INSERT, UPDATE and DELETE: all that counts of a publication that names a table below the target.
const ROW_OPERATIONS: i32 = 7;
const DELETE_OPERATION: i32 = 4;
const TRUNCATE_OPERATION: i32 = 8;

/// One reason why a publication covers a table.
struct MembershipPath<'a> {
    publication: &'a CatalogPublication,
    /// The ancestor that the publication names; 0 is the table itself.
    level: usize,
    /// The ancestor under whose name this route publishes changes.
    target: usize,
    /// The commands that made the publication cover the ancestor at `level`.
    stamps: Vec<CommandStamp>,
}

/// The inventory's member for `table`, not yet examined, and the command that made it published.
pub(super) fn of(
    catalog: &CatalogSnapshot,
    table: &CatalogTable,
) -> Option<(Member, CommandStamp)> {
    let lineage: Vec<&CatalogTable> =
        successors(Some(table), |child| catalog.tables.get(&child.parent?)).collect();
    let routes: Vec<MembershipPath<'_>> = catalog
        .publications
        .iter()
        .flat_map(|one| routes(one, &lineage))
        .collect();
    let target = routes.iter().map(|route| route.target).max()?;
    let mut member = Member {
        oid: table.oid,
        table: table.name.clone(),
        root: (target > 0).then(|| lineage[target].name.clone()),
        root_oid: (target > 0).then(|| lineage[target].oid),
        tablespace: if target > 0 { table.tablespace } else { 0 },
        access_method: if target > 0 { table.access_method } else { 0 },
        ..Member::default()
    };
    (member.last_column, member.added_key) = (table.last_column, table.added_key);
    member.file = table.file;
    let operations = join_operations(&routes, target);
    let define = |operations| definition(&routes, target, lineage[target], operations);
    member.definition = define(operations);
    member.plain_definition = (operations & GENERATED_COLUMNS != 0 && !table.has_generated)
        .then(|| define(operations & !GENERATED_COLUMNS));
    member.row_filter = join_filters(&routes, target, lineage[target]);
    member.omitted = find_omitted(operations);
    member.bounds = join_bounds(&lineage[..target]);
    member.columns = published_columns(&routes, target, table);
    let step =
        |pair: &[&CatalogTable]| format!("{} {:?}", pair[0].attached.xid, pair[1].name.to_string());
    if lineage.len() > 1 {
        member.tree = fingerprint::of(&String::from_iter(lineage.windows(2).map(step)));
    }
    let mut entries = Vec::new();
    for route in &routes {
        let partitions = lineage[..route.level.max(target)].iter();
        let links = route.stamps.iter().copied();
        if table.is_logged {
            let publication = route.publication.summary.oid;
            let attached = partitions.clone().map(|one| one.attached);
            member
                .routes
                .push((publication, hash(links.clone().chain(attached))));
            if member.tree != 0 {
                member.listings.push((publication, hash(links.clone())));
            }
        }
        let attached = partitions.filter(|one| !one.is_original_partition);
        entries.push(
            links
                .chain(attached.map(|one| one.attached))
                .fold(table.created, CommandStamp::max),
        );
    }
    Some((member, entries.into_iter().min()?))
}

/// The tables and leaf partitions that an EXCEPT clause names, directly or by an ancestor.
pub(super) fn list_exceptions(catalog: &CatalogSnapshot) -> Vec<u32> {
    let is_named = |table: &CatalogTable| {
        let publications = catalog.publications.iter();
        let mut listings = publications.filter_map(|one| one.tables.get(&table.oid));
        listings.any(|listing| listing.is_exception)
    };
    let is_excepted = |table: &&CatalogTable| {
        table.is_leaf
            && successors(Some(*table), |child| catalog.tables.get(&child.parent?)).any(is_named)
    };
    let excepted = catalog.tables.values().filter(is_excepted);
    excepted.map(|table| table.oid).collect()
}

/// A root's column list has the root's column numbers, so all columns of its partitions count.
fn published_columns(
    routes: &[MembershipPath<'_>],
    target: usize,
    table: &CatalogTable,
) -> Vec<MemberColumn> {
    let is_listed = |route: &MembershipPath<'_>, number: i16| {
        let listing = route.publication.tables.get(&table.oid);
        let list = listing.filter(|_| target == 0 && route.level == 0);
        list.and_then(|one| one.columns.as_ref())
            .is_none_or(|list| {
                let mut numbers = list.split(|one: char| !one.is_ascii_digit());
                numbers.any(|listed| listed.parse() == Ok(number))
            })
    };
    let mut columns = table.columns.clone();
    columns.retain(|column| routes.iter().any(|route| is_listed(route, column.number)));
    columns
}

fn hash(stamps: impl Iterator<Item = CommandStamp>) -> i64 {
    fingerprint::of(&String::from_iter(
        stamps.map(|stamp| format!("{} ", stamp.xid)),
    ))
}

/// The publications that cover `lineage[0]`; none if an ancestor's name is published instead.
pub(super) fn under_own_name<'a>(
    catalog: &'a CatalogSnapshot,
    lineage: &[&CatalogTable],
) -> Vec<&'a CatalogPublication> {
    let all = catalog
        .publications
        .iter()
        .flat_map(|one| routes(one, lineage));
    all.map(|route| (route.target == 0).then_some(route.publication))
        .collect::<Option<_>>()
        .unwrap_or_default()
}

fn routes<'a>(
    publication: &'a CatalogPublication,
    lineage: &[&CatalogTable],
) -> Vec<MembershipPath<'a>> {
    let route = |level, top, stamps| MembershipPath {
        publication,
        level,
        target: if publication.via_root { top } else { 0 },
        stamps,
    };
    let mut routes = Vec::new();
    if publication.all_tables {
        routes.push(route(0, lineage.len() - 1, Vec::new()));
    }
    for (level, table) in lineage.iter().enumerate() {
        match publication.tables.get(&table.oid) {
            Some(listing) if listing.is_exception => return Vec::new(),
            Some(listing) => routes.push(route(level, level, vec![listing.added])),
            None => {}
        }
        if let Some(listing) = publication.schemas.get(&table.schema) {
            routes.push(route(
                level,
                level,
                vec![listing.added, table.entered_schema],
            ));
        }
    }
    routes
}

/// Operations and row filters are combined with OR, so one route without a filter disables all.
fn definition(
    routes: &[MembershipPath<'_>],
    level: usize,
    target: &CatalogTable,
    operations: i32,
) -> i64 {
    let listings = list_listings(routes, level, target);
    let filters: Option<BTreeSet<&str>> =
        listings.clone().map(|one| one?.filter.as_deref()).collect();
    let columns: Option<BTreeSet<&str>> = listings.map(|one| one?.columns.as_deref()).collect();
    let [filters, columns] =
        [filters, columns].map(|set| String::from_iter(set.unwrap_or_default()));
    fingerprint::of(&format!("{operations} {filters} {columns}"))
}

fn join_operations(routes: &[MembershipPath<'_>], level: usize) -> i32 {
    let effective = |route: &MembershipPath<'_>| {
        if route.target == level {
            route.publication.operations
        } else {
            route.publication.operations & ROW_OPERATIONS
        }
    };
    routes.iter().map(effective).fold(0, |all, one| all | one)
}

/// The removals that are omitted if a new table joins the publication that omits the most.
pub(super) fn find_most_omitted(catalog: &CatalogSnapshot) -> OmittedRemovals {
    let publications = catalog.publications.iter();
    let of_all_tables = publications.clone().filter(|one| one.all_tables);
    let certain = of_all_tables.fold(0, |all, one| all | one.operations);
    let omitted = publications.map(|one| find_omitted(certain | one.operations));
    omitted.max().unwrap_or_default()
}

fn find_omitted(operations: i32) -> OmittedRemovals {
    if operations & DELETE_OPERATION == 0 {
        OmittedRemovals::Deletes
    } else if operations & TRUNCATE_OPERATION == 0 {
        OmittedRemovals::Truncates
    } else {
        OmittedRemovals::None
    }
}

/// The condition for the rows that lie in all of these nested partitions.
fn join_bounds(partitions: &[&CatalogTable]) -> Option<String> {
    let levels = partitions.iter().map(|one| one.bounds.as_deref());
    let levels: Vec<&str> = levels.collect::<Option<_>>()?;
    (!levels.is_empty()).then(|| levels.join(" AND "))
}

/// The SQL of the target's row filters, if every route has one.
fn join_filters(
    routes: &[MembershipPath<'_>],
    level: usize,
    target: &CatalogTable,
) -> Option<String> {
    let listings = list_listings(routes, level, target);
    let filters = listings.map(|one| Some(format!("({})", one?.filter_sql.as_ref()?)));
    let filters: BTreeSet<String> = filters.collect::<Option<_>>()?;
    Some(Vec::from_iter(filters).join(" OR "))
}

/// For each route that publishes under the target's name, the listing that names it or its schema.
fn list_listings<'a>(
    routes: &'a [MembershipPath<'_>],
    level: usize,
    target: &'a CatalogTable,
) -> impl Iterator<Item = Option<&'a PublicationListing>> + Clone {
    let routes = routes.iter().filter(move |route| route.target == level);
    let publications = Vec::from_iter(routes.map(|route| route.publication));
    (publications.into_iter())
        .map(|one| (one.schemas.get(&target.schema)).or(one.tables.get(&target.oid)))
}
